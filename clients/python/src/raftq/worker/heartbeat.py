"""Registers this process as a worker, so that `raftq worker list` lists it."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from ..errors import Error

if TYPE_CHECKING:
    from ._client import WorkerClient

log = logging.getLogger("raftq")

TTL_S = 60.0


class Heartbeat:
    """Renews registrations until closed. Registration is optional, so failures are only logged."""

    def __init__(self, client: WorkerClient) -> None:
        self._client = client
        self._entries: dict[str, dict[str, Any]] = {}
        self._metadata: dict[str, object] = {}
        self._changed = threading.Event()
        self._closed = False
        self._thread: threading.Thread | None = None

    def enter(self, name: str, **entry: object) -> None:
        """Adds a registration. `entry` has the fields of docs/reference/worker-protocol.md, Registration."""
        self._entries[name] = {**entry, "ttl_ms": int(TTL_S * 1000)}
        self._changed.set()
        if self._thread is None:
            self._thread = threading.Thread(target=self._renew, name="raftq registry", daemon=True)
            self._thread.start()

    def set_metadata(self, key: str, value: object) -> None:
        """Adds a key to the `metadata` of every registration, or removes it if `value` is `None`."""
        if self._metadata.get(key) != value:
            self._metadata = {name: item for name, item in {**self._metadata, key: value}.items() if item is not None}
            self._changed.set()

    def close(self) -> None:
        """Removes the registrations."""
        self._closed = True
        self._changed.set()
        if self._thread is not None:
            self._thread.join(self._client.timeout)

    def _renew(self) -> None:
        while not self._closed:
            self._changed.clear()
            for name, entry in list(self._entries.items()):
                metadata = {"metadata": {**entry.get("metadata", {}), **self._metadata}} if self._metadata else {}
                self._try(partial(self._client.enter_worker, name, **{**entry, **metadata}))
            self._changed.wait(TTL_S / 3)
        for name in self._entries:
            self._try(self._client.remove_worker, name)

    @staticmethod
    def _try(call: Callable[..., None], *args: object) -> None:
        try:
            call(*args)
        except Error as error:
            log.info("cannot update the worker registration: %s", error)
