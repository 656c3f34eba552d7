"""A terminal for the scripts that look at what raftq prints on one."""

from __future__ import annotations

import fcntl
import os
import pty
import re
import struct
import subprocess
import termios


def terminal(command: list[str], width: int, height: int) -> str:
    """What a command prints on a terminal of this size, with its colours."""
    ours, theirs = pty.openpty()
    fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", height, width, 0, 0))
    done = subprocess.Popen(command, stdout=theirs, stderr=theirs, stdin=theirs, env={**os.environ, "TERM": "xterm-256color"})
    os.close(theirs)
    text = b""
    try:
        while part := os.read(ours, 65536):
            text += part
    except OSError:
        pass  # This is how the end of a terminal reads.
    done.wait()
    return text.decode().replace("\r\n", "\n")


# Text, or what a program says to the terminal: to move, to clear a line, or to use a colour.
PARTS = re.compile(r"\x1b\[([0-9;?]*)([A-Za-z])|([\r\n])|([^\x1b\r\n]+)")


def screen(text: str) -> list[str]:
    """The lines that are left on the terminal, without colours."""
    lines, row, column = [""], 0, 0
    for code, act, line_end, written in PARTS.findall(text):
        if written:
            lines[row] = lines[row][:column].ljust(column) + written + lines[row][column + len(written) :]
            column += len(written)
        elif line_end == "\n":
            row, column = row + 1, 0
            lines += [""] * (row + 1 - len(lines))
        elif line_end == "\r":
            column = 0
        elif act == "A":
            row = max(0, row - int(code or 1))
        elif act == "K":
            lines[row] = "" if code == "2" else lines[row][:column]
        elif act == "J":
            lines[row:] = [lines[row][:column]]
    return [line.rstrip() for line in lines if line.strip()]
