"""The code blocks of the manual. tests/suite/tests/all/documented.rs lists which test runs which section."""

import os
import pathlib
import re
import subprocess

ROOT = pathlib.Path(__file__).resolve().parents[1]


def blocks(text):
    """(language, text) of each code block."""
    return re.findall(r"^```([\w ]*)\n(.*?)^```$", text, re.S | re.M)


def commands(page, heading):
    """The command blocks below a heading. Unpack the result, so that a block that is added to the page fails the test."""
    section = (ROOT / page).read_text().split(f"# {heading}\n")[1].split("\n## ")[0]
    return [text for language, text in blocks(section) if language not in ("text", "toml", "yaml")]


def run(script, directory, env):
    """Runs a block with the programs of this build, and returns its output. Every command must succeed."""
    env = {**env, "PATH": f"{os.path.abspath(os.environ['MESH_BINARIES'])}:{env['PATH']}"}
    command = ["bash", "-e", "-o", "pipefail", "-c", script]
    ended = subprocess.run(command, cwd=directory, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=600)
    assert ended.returncode == 0, f"{script}\n{ended.stdout}{ended.stderr}"
    return ended.stdout
