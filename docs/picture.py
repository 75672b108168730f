"""Draws docs/incident.svg: what `mesh-demo --scenario incident` prints.

    make demo && pip install rich==15.0.0 && python3 docs/picture.py target/demo/mesh-demo docs/incident.svg
"""

import fcntl
import os
import pty
import re
import struct
import sys
import termios

from rich.console import Console
from rich.text import Text

COLUMNS = 84


def recorded(program: str) -> str:
    """What the demo writes to a terminal."""
    child, terminal = pty.fork()
    if child == 0:
        os.execv(program, [program, "--scenario", "incident"])
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("HHHH", 60, COLUMNS, 0, 0))
    output = b""
    while True:
        try:
            read = os.read(terminal, 65536)
        except OSError:  # Linux says so when the program has ended.
            break
        if not read:
            break
        output += read
    _, status = os.waitpid(child, 0)
    if status != 0:
        sys.exit(f"the demo failed:\n{output.decode()}")
    return output.decode().replace("\r\n", "\n")


def main() -> None:
    program, picture = sys.argv[1:]
    console = Console(record=True, width=COLUMNS, file=open(os.devnull, "w", encoding="utf-8"), force_terminal=True)
    console.print(Text("$ make demo", style="bold"))
    console.print(Text.from_ansi(recorded(program)))
    drawn = console.export_svg(title="an incident")
    # The reader's own font will do: a picture in a README loads nothing.
    drawn = re.sub(r"@font-face \{.*?\}\s*", "", drawn, flags=re.DOTALL)
    with open(picture, "w", encoding="utf-8") as file:
        file.write(drawn)


if __name__ == "__main__":
    main()
