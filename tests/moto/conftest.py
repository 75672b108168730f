import pytest

from harness import Harness


@pytest.fixture
def harness(tmp_path):
    running = Harness(tmp_path)
    yield running
    running.stop()
