"""Schedules of functions that run by themselves, as their decorators say."""

from __future__ import annotations

import hashlib
import logging
import threading
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from .._transport.request import segment, to_json
from ..errors import Error, Forbidden, Invalid, NotFound, TooLarge, Unauthorized

if TYPE_CHECKING:
    from ..client import Client

log = logging.getLogger("raftq")

#: The options of a function that make a schedule.
FIELDS = ("cron", "time_zone", "every_ms", "missed", "overlap")

PAUSE_S = 5.0


def schedule(when: Mapping[str, Any], spec: dict[str, Any]) -> dict[str, Any]:
    """The schedule that submits `spec` at these times."""
    whole = {**when, "spec": spec}
    mark = hashlib.sha256(to_json(whole)).hexdigest()
    # A worker that starts sees by the mark whether anything has changed. Equal steps would begin anew with each definition.
    return {**whole, "spec": {**spec, "args": {**spec["args"], "definition": mark}}}


def sync_in_background(client: Client, schedules: Mapping[str, dict[str, Any]]) -> None:
    """Defines those that are not there, or are others. A worker need not wait for that."""
    if schedules:
        threading.Thread(target=sync_schedules, args=(client, dict(schedules)), name="raftq schedules", daemon=True).start()


def sync_schedules(client: Client, schedules: dict[str, dict[str, Any]]) -> None:
    """The same, and waits for it."""
    pause = threading.Event()
    while schedules:
        name, wanted = next(iter(schedules.items()))
        try:
            _define(client, name, wanted)
        except (Invalid, TooLarge, Forbidden, Unauthorized) as error:
            log.error("%s does not run by itself, because the cluster refuses its schedule: %s", name, error)
        except Error as error:
            log.info("the schedule of %s is defined later: %s", name, error)
            pause.wait(PAUSE_S)
            continue
        del schedules[name]


def _define(client: Client, name: str, wanted: dict[str, Any]) -> None:
    path = f"/v1/schedules/{segment(name)}"
    try:
        (op,) = client.request("GET", path)["spec"]["ops"]
        if op["args"].get("definition") == wanted["spec"]["args"]["definition"]:
            return
    except (NotFound, KeyError, TypeError, ValueError):  # There is none, or one that somebody has written by hand.
        pass
    client.request("PUT", path, wanted)
    log.info("%s runs by itself", name)
