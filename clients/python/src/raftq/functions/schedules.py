"""Creates and updates the schedules of periodic functions."""

from __future__ import annotations

import logging
import threading
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from .. import _legacy
from .._transport.request import segment
from ..errors import Error, Forbidden, Invalid, TooLarge, Unauthorized

if TYPE_CHECKING:
    from ..client import Client

log = logging.getLogger("raftq")

#: The function options that define a schedule.
FIELDS = ("cron", "time_zone", "every_ms", "missed", "overlap")

PAUSE_S = 5.0


def schedule(when: Mapping[str, Any], spec: dict[str, Any]) -> dict[str, Any]:
    """Builds a schedule that submits `spec` at the times in `when`."""
    return {**when, "spec": spec}


def sync_in_background(client: Client, schedules: Mapping[str, dict[str, Any]]) -> None:
    """Runs `sync_schedules` in a background thread, so that the worker can start immediately."""
    if schedules:
        threading.Thread(target=sync_schedules, args=(client, dict(schedules)), name="raftq schedules", daemon=True).start()


def sync_schedules(client: Client, schedules: dict[str, dict[str, Any]]) -> None:
    """Creates or updates the schedules, retrying after transient errors."""
    pause = threading.Event()
    while schedules:
        name, wanted = next(iter(schedules.items()))
        try:
            _define(client, name, wanted)
        except (Invalid, TooLarge, Forbidden, Unauthorized) as error:
            log.error("cannot create or update the schedule for %s: %s", name, error)
        except Error as error:
            log.info("cannot create the schedule for %s, retrying: %s", name, error)
            pause.wait(PAUSE_S)
            continue
        del schedules[name]


def _define(client: Client, name: str, wanted: dict[str, Any]) -> None:
    # The fallback for older clusters stores a hash in the invocation, which a plain kind doesn't have.
    is_direct = "args" not in wanted["spec"] or _legacy.keeps_schedule_intervals(client)
    definition = wanted if is_direct else _legacy.changed_schedule(client, name, wanted)
    if definition is not None:
        client.request("PUT", f"/v1/schedules/{segment(name)}", definition)
        log.info("defined the schedule for %s", name)
