"""Registers workers and reports outcomes on clusters below feature level 12."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from .._wire.rejections import rejects_field
from .._wire.request import to_json
from ..errors import Invalid
from ._client import WorkerClient

# An outcome is still worth reporting without these fields. A capability can disappear if an older node becomes the leader.
OPTIONAL_LEASE_FIELDS = ("delay_limit", "signal", "cause", "summary")


def register_worker(client: WorkerClient, name: str, entry: Mapping[str, Any]) -> None:
    """Registers a worker, without its `instance` if the node doesn't know that field."""
    try:
        client.enter_worker(name, **entry)
    except Invalid as error:
        if not rejects_field(error, "instance"):
            raise
        client.enter_worker(name, **{field: value for field, value in entry.items() if field != "instance"})


def without_optional_fields(item: bytes) -> bytes | None:
    """Returns a rejected lease call without its first optional field, or `None` if the call has no such field."""
    call = json.loads(item)
    dropped = next((name for name in OPTIONAL_LEASE_FIELDS if name in call), None)
    if dropped is None:
        return None
    return to_json({name: value for name, value in call.items() if name != dropped})
