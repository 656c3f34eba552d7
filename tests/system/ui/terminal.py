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
    """Returns what a command prints on a terminal of this size, including the color codes."""
    controller, device = pty.openpty()
    fcntl.ioctl(device, termios.TIOCSWINSZ, struct.pack("HHHH", height, width, 0, 0))
    process = subprocess.Popen(command, stdout=device, stderr=device, stdin=device, env={**os.environ, "TERM": "xterm-256color"})
    os.close(device)

    text = b""
    try:
        while part := os.read(controller, 65536):
            text += part
    except OSError:
        pass  # Linux reports EIO instead of EOF once the command has closed the terminal.

    process.wait()
    return text.decode().replace("\r\n", "\n")


# Matches text, or a control sequence that moves the cursor, clears a line or sets a color.
PARTS = re.compile(r"\x1b\[([0-9;?]*)([A-Za-z])|([\r\n])|([^\x1b\r\n]+)")


def screen(text: str) -> list[str]:
    """Returns the lines that remain on the terminal, without colors."""
    lines = [""]
    row = 0
    column = 0
    for code, command, line_end, written in PARTS.findall(text):
        if written:
            lines[row] = lines[row][:column].ljust(column) + written + lines[row][column + len(written) :]
            column += len(written)
        elif line_end == "\n":
            row, column = row + 1, 0
            lines += [""] * (row + 1 - len(lines))
        elif line_end == "\r":
            column = 0
        elif command == "A":
            row = max(0, row - int(code or 1))
        elif command == "K":
            lines[row] = "" if code == "2" else lines[row][:column]
        elif command == "J":
            lines[row:] = [lines[row][:column]]
    return [line.rstrip() for line in lines if line.strip()]
