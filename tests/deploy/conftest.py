import os
import pathlib
import subprocess
import sys

import pytest

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests"))  # for manual.py


@pytest.fixture(scope="session")
def deploy():
    return ROOT / "deploy"


@pytest.fixture(scope="session")
def program():
    """Runs a program of this build and returns its output."""
    binaries = pathlib.Path(os.environ["MESH_BINARIES"])

    def run(name, *args, code=0, **more):
        ended = subprocess.run([binaries / name, *map(str, args)], capture_output=True, text=True, timeout=120, **more)
        assert ended.returncode == code, f"{name} {args}: {ended.returncode}\n{ended.stdout}{ended.stderr}"
        return ended.stdout + ended.stderr

    return run
