"""Carries messages between a worker and a child process, as JSON lines over a socket pair."""

from __future__ import annotations

import json
import select
import socket
from collections.abc import Callable, Iterator
from typing import Any

from ..._wire.grants import LargeGrant
from ..._wire.request import to_json
from .messages import AnnounceFailure, Message, RunTask, TaskFinished, decode, encode

CHUNK_SIZE = 1 << 16
#: Names the descriptor of a second channel, on which a child receives the results of its `record` calls. Any thread can wait for
#: such a result, whereas only the main thread and its signal handler read the first channel.
RESULTS_VARIABLE = "RAFTQ_PYTHON_RESULTS_FD"

# Messages have no padding, which `json.loads` would search for with two regular expressions.
_parse_json: Callable[[str], tuple[list[Any], int]] = json.JSONDecoder().raw_decode


class UnreadMessage(EOFError):
    """The peer exited without reading the entire last message. Not every system reports this condition."""


class Channel:
    """One endpoint of the channel. Only one thread at a time can use each direction."""

    def __init__(self, end: socket.socket) -> None:
        self._socket = end
        self._poll = select.poll()
        self._poll.register(end, select.POLLIN)
        self._data = bytearray()
        #: The length of the buffer prefix that is known to contain no newline.
        self._scanned_bytes = 0
        #: Whether the item of `TaskFinished` follows its array and a tab.
        self.sends_verbatim = False

    def send(self, message: Message) -> None:
        """Sends a message. Raises `OSError` if the peer has exited."""
        if isinstance(message, (RunTask, AnnounceFailure)) and isinstance(message.claimed, LargeGrant):
            tag, claimed, *others = encode(message)
            parts = [b"[%b," % to_json(tag), *claimed.encoded_parts(), *(b",%b" % to_json(other) for other in others), b"]\n"]
            line = b"".join(parts)
        elif isinstance(message, TaskFinished) and self.sends_verbatim and "\n" not in message.item:
            line = b"%b\t%b\n" % (to_json(encode(message._replace(item=""))), message.item.encode())
        else:
            line = to_json(encode(message)) + b"\n"
        self._socket.sendall(line)

    def receive(self, timeout: float | None = None) -> Message | None:
        """Returns the next message, or `None` after `timeout` seconds. Raises `EOFError` if the peer has exited."""
        while (array := self._next()) is None:
            if timeout is not None and not self._poll.poll(max(timeout * 1000, 0)):
                return None
            self._read()
        return decode(array)

    def arrived(self) -> Iterator[list[Any]]:
        """Reads once and yields the complete messages, for `decode`. Raises `EOFError` if the peer has exited."""
        self._read()
        while (array := self._next()) is not None:
            yield array

    @property
    def has_buffered_data(self) -> bool:
        return bool(self._data)

    def fileno(self) -> int:
        return self._socket.fileno()

    def stop_receiving(self) -> None:
        """Makes the peer's sends fail, and makes `receive` raise `EOFError` after the pending messages."""
        self._socket.shutdown(socket.SHUT_RD)

    def _next(self) -> list[Any] | None:
        end = self._data.find(b"\n", self._scanned_bytes)
        if end < 0:
            self._scanned_bytes = len(self._data)
            return None
        line = str(memoryview(self._data)[:end], "utf-8")
        del self._data[: end + 1]
        self._scanned_bytes = 0

        array, length = _parse_json(line)
        if line.startswith("\t", length):
            array[1] = line[length + 1 :]
        elif length != len(line):
            raise ValueError("cannot decode a message: other data follows it")
        return array

    def _read(self) -> None:
        try:
            part = self._socket.recv(CHUNK_SIZE)
        except ConnectionResetError:
            raise UnreadMessage from None
        except ConnectionError:
            part = b""

        if not part:
            raise EOFError
        self._data += part

    def close(self) -> None:
        self._socket.close()
