#!/usr/bin/env python3
"""Writes layout.ld again: the functions that an agent runs from its start until it is at rest.

    CARGO_PROFILE_RELEASE_STRIP=false cargo build --release -p mesh-agent -p mesh-coordinator -p meshctl -p mesh-demo -p mesh-double
    agent/layout.py target/release

It runs the demo's agents for a minute under QEMU (Debian: qemu-user), which names each function that it translates.
Do it before a release, or if `tests/bench.sh footprint` has grown.
"""

import bisect
import os
import pathlib
import platform
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time

# Some of an agent's work is done once a minute.
SECONDS = 65
HEAD = """/* Written by layout.py. The linker puts the functions that an idle agent runs side by side, so that the pages of all
   others need not be resident. A name that no longer exists is ignored; a missing name costs only memory. */
"""


def run_demo(programs, scratch):
    for name in ("mesh-demo", "meshctl", "mesh-coordinator", "mesh-double"):
        shutil.copy(programs / name, scratch)
    log, program = shlex.quote(str(scratch / "ran")), shlex.quote(str(programs / "mesh-agent"))
    agent = scratch / "mesh-agent"
    agent.write_text(f'#!/bin/sh\nexec qemu-{platform.machine()} -d in_asm -D {log}.$$ {program} "$@"\n')
    agent.chmod(0o755)
    try:
        subprocess.run([scratch / "mesh-demo", "up", "--dir", scratch / "mesh"], check=True, timeout=300)
        time.sleep(SECONDS)
    finally:
        subprocess.run([scratch / "mesh-demo", "down", "--dir", scratch / "mesh"], timeout=60)
    return {name for ran in scratch.glob("ran.*") for name in re.findall(r"^IN: (\S+)$", ran.read_text(), re.MULTILINE)}


def without_hash(symbol):
    """The hash at the end changes with the target and the dependencies. Without it, all instances of a generic function are one."""
    return re.sub(r"(?<=17h)[0-9a-f]{16}E.*", "", symbol)


def functions(program):
    listed = subprocess.run(["nm", program], check=True, capture_output=True, text=True).stdout
    return {without_hash(name) for name in re.findall(r"^\w+ [tTW] ([\w$.]+)$", listed, re.MULTILINE)}


def prefixes(hot, cold):
    """For each hot name, its shortest beginning that no cold name has."""
    cold = sorted(cold)
    for name in hot:
        at = bisect.bisect(cold, name)
        shared = max(len(os.path.commonprefix([name, other])) for other in cold[max(at - 1, 0) : at + 1])
        yield name[: shared + 1]


def script(hot, cold):
    names = "".join(f".text.{prefix}*\n" for prefix in sorted(set(prefixes(hot, cold))))
    return f"{HEAD}SECTIONS {{\n.text.hot : {{\n*(\n{names}.text.unlikely.*\n)\n*libc.a:*(.text*)\n}}\n}} INSERT BEFORE .text;\n"


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    programs = pathlib.Path(sys.argv[1]).resolve()
    known = functions(programs / "mesh-agent")
    if not known:
        sys.exit("mesh-agent has no symbols: build it with CARGO_PROFILE_RELEASE_STRIP=false")
    with tempfile.TemporaryDirectory() as scratch:
        hot = known & set(map(without_hash, run_demo(programs, pathlib.Path(scratch))))
    pathlib.Path(__file__).with_suffix(".ld").write_text(script(hot, known - hot))
    print(f"{len(hot)} of {len(known)} functions ran")


if __name__ == "__main__":
    main()
