import pathlib
import sys

import pytest

from harness import Harness

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))  # for manual.py


@pytest.fixture
def harness(tmp_path):
    running = Harness(tmp_path)
    yield running
    running.stop()
