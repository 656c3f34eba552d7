"""Makes clients picklable, so that they can be passed to other processes."""

from __future__ import annotations

import functools
import os
from typing import Any

from ._transport.tls import Path


class PicklableClient:
    """The base class of both clients. A client is pickled as its constructor arguments, without connections or locks."""

    def __init__(
        self, servers: str, ca: Path | None, token: str | None, token_file: Path | None, user: str | None, timeout: float
    ) -> None:
        # The other process may have a different working directory.
        ca, token_file = (os.path.abspath(file) if file else None for file in (ca, token_file))
        #: The client's constructor arguments.
        self.settings: dict[str, Any] = {
            "servers": servers,
            "ca": ca,
            "token": token,
            "token_file": token_file,
            "user": user,
            "timeout": timeout,
        }

    def __reduce__(self) -> tuple[Any, ...]:
        return functools.partial(type(self), **self.settings), ()
