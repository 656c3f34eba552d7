"""Creates and updates the schedules of periodic functions."""

from __future__ import annotations

import logging
import threading
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from .._wire.request import segment
from ..errors import Conflict, Error, Forbidden, Invalid, NotFound, TooLarge, Unauthorized

if TYPE_CHECKING:
    from ..client import Client

log = logging.getLogger("raftq")

#: The function options that define a schedule.
FIELDS = ("cron", "time_zone", "every_ms", "missed", "overlap")

PAUSE_S = 5.0


def schedule(when: Mapping[str, Any], spec: dict[str, Any]) -> dict[str, Any]:
    """Builds a schedule that submits `spec` at the times in `when`."""
    return {**when, "spec": spec}


def sync_in_background(client: Client, schedules: Mapping[str, dict[str, Any]]) -> threading.Thread:
    """Runs `sync_schedules` in a background thread, so that the worker can start immediately."""
    arguments = (client, dict(schedules))
    thread = threading.Thread(target=sync_schedules, args=arguments, name="raftq schedules", daemon=True)
    thread.start()
    return thread


def sync_schedules(client: Client, schedules: dict[str, dict[str, Any]]) -> None:
    """Creates or updates the schedules, retrying after transient errors."""
    pause = threading.Event()
    forbidden: dict[str, list[str]] = {}
    while schedules:
        name, definition = next(iter(schedules.items()))
        try:
            _define(client, name, definition)
        except Forbidden as error:
            forbidden.setdefault(str(error), []).append(name)
        except (Invalid, TooLarge, Unauthorized) as error:
            log.error("cannot create or update the schedule for %s: %s", name, error)
        except Error as error:
            log.info("cannot create the schedule for %s, retrying: %s", name, error)
            pause.wait(PAUSE_S)
            continue
        del schedules[name]

    # A worker's token normally lacks the role, and the cluster checks that before it says whether a deploy owns the schedule.
    for cause, names in forbidden.items():
        log.warning(
            "cannot create or update the schedule for %s: %s; this is expected if `raftq-python deploy` manages the schedule",
            ", ".join(names),
            cause,
        )


def _define(client: Client, name: str, wanted: dict[str, Any]) -> None:
    # A worker that restarts during a rolling deploy must not undo that deploy.
    try:
        client.request("PUT", f"/v1/schedules/{segment(name)}", {**wanted, "unless_deployed": True})
    except Conflict as error:
        if error.details.get("cause") != "deployed":
            raise
        _report_deployed(client, name)
    else:
        log.info("defined the schedule for %s", name)


def _report_deployed(client: Client, name: str) -> None:
    try:
        client.request("GET", f"/v1/schedules/{segment(name)}")
    except NotFound:
        log.warning("%s does not run periodically: a deploy has removed its schedule; after a rollback, deploy again", name)
    else:
        log.info("the schedule for %s is managed by `raftq-python deploy`", name)
