"""`meshctl top` on a real pseudo-terminal."""

import fcntl
import itertools
import json
import os
import pathlib
import pty
import select
import struct
import subprocess
import termios
import time

WITHIN = 120


def test_a_person_freezes_and_unfreezes_from_top(program, tmp_path):
    demo = tmp_path / "demo"
    env = {**os.environ, "MESH_PROFILE": str(demo / "profile.toml")}
    terminal, inner = pty.openpty()
    widths = itertools.cycle((100, 101))

    def press(keys, word):
        """Waits for a word. A new size makes `top` draw every letter again, not only those that changed."""
        os.write(terminal, keys.encode())
        drawn, deadline = b"", time.monotonic() + WITHIN
        while word.encode() not in drawn:
            assert time.monotonic() < deadline, f"{word} is never shown: {drawn[-2000:]}"
            if select.select([terminal], [], [], 0.3)[0]:
                drawn += os.read(terminal, 65536)
            else:
                fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("HHHH", 24, next(widths), 0, 0))

    def freeze():
        return json.loads(program("meshctl", "--json", "status", env=env))["freeze"]

    program("mesh-demo", "up", "--empty", "--dir", demo, env=env)
    meshctl = pathlib.Path(os.environ["MESH_BINARIES"], "meshctl")
    top = subprocess.Popen([meshctl, "--timeout", "40", "top"], stdin=inner, stdout=inner, env=env, start_new_session=True)
    try:
        press("", "PgUp")
        press("F", "upgrade")
        assert freeze() is None, "a key alone changes nothing"
        press("1h a release\r", "Frozen")
        assert freeze()["reason"] == "a release"
        press("\r", "PgUp")
        press("F", "unfreeze:")
        press("yes\r", "ended.")
        assert freeze() is None
    finally:
        top.kill()
        top.wait()
        program("mesh-demo", "down", "--dir", demo, env=env)
