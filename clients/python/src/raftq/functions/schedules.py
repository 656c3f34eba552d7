"""Creates and updates the schedules of periodic functions, and stops those that a function no longer declares."""

from __future__ import annotations

import json
import logging
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any

from .._wire.request import segment
from ..errors import ApiError, Conflict, Error, Forbidden, Invalid, NotFound, TooLarge, Unauthorized

if TYPE_CHECKING:
    from ..client import Client
    from ..worker import Worker
    from ..worker.task import Task

log = logging.getLogger("raftq")

#: The function options that define a schedule.
FIELDS = ("cron", "time_zone", "every_ms", "missed", "overlap")

#: The key in `meta` that tells the run of a decorator's schedule from other calls of the function, whose name it holds.
MARKER = "periodic_function"
UNDECLARED = "the function no longer declares its schedule"

PAUSE_S = 5.0
# The delay of an undeclared run grows with each attempt, because such runs accumulate.
POSTPONE_S = 15.0
POSTPONE_MAX_S = 3600.0


def schedule(function: str, when: Mapping[str, Any], spec: dict[str, Any]) -> dict[str, Any]:
    """Builds a schedule that submits `spec` at the times in `when`."""
    return {**when, "spec": {**spec, "meta": {**(spec.get("meta") or {}), MARKER: function}}}


def is_undeclared_run(task: Task, function: str, options: Mapping[str, Any]) -> bool:
    """Returns whether the job comes from a schedule that another version of the function has declared."""
    return (task.job.get("meta") or {}).get(MARKER) == function and options.keys().isdisjoint(FIELDS)


def postpone(task: Task, function: str) -> None:
    """Leaves a run to other workers. During a rolling deploy, a worker can't know whether its own code is the newer one."""
    remedy = "remove the schedule and its waiting runs with `raftq-python deploy --prune`"
    log.warning("job %s waits, because %s no longer declares its schedule; %s", task.id, function, remedy)
    task.log(f"{UNDECLARED}; {remedy}")
    task.requeue("snoozed", min(POSTPONE_S * task.attempt, POSTPONE_MAX_S), {"reason": UNDECLARED})


def undeclared_schedules(client: Client) -> list[str]:
    """Returns the schedules that workers have created for functions that no longer declare one. No deploy owns them."""
    functions, declared = client.functions, client.functions.schedules
    names = [entry["name"] for entry in client.schedules() if "application" not in entry and entry["name"] not in declared]
    return [name for name in names if functions.knows({"function": name}) and _is_from_decorator(client, name)]


def _is_from_decorator(client: Client, name: str) -> bool:
    """Also checks the queue, because another application can have a function of the same name."""
    spec = stored_spec(client, name)
    return (spec.get("meta") or {}).get(MARKER) == name and spec["queue"] in client.functions.queues


def stored_spec(client: Client, name: str) -> dict[str, Any]:
    spec: dict[str, Any] = client.request("GET", f"/v1/schedules/{segment(name)}")["spec"]
    return spec


def cancel_waiting_runs(client: Client, function: str, queue: str) -> None:
    """Cancels the runs of a removed schedule, which no worker would start. A workflow that has started goes on."""
    expression = f"meta.{MARKER} = {json.dumps(function)} and step_count = 0"
    selection = {"queue": queue, "status": ["queued", "delayed"], "filter": expression}
    request: dict[str, Any] = {"do": "cancel", "reason": "a deploy has removed the schedule", "select": selection}
    while after := client.request("POST", "/v1/jobs/bulk", request)["next"]:
        request["after"] = after


def sync_in_background(
    client: Client, schedules: Mapping[str, dict[str, Any]], worker: Worker, on_checked: Callable[[], object]
) -> threading.Thread:
    """Runs `sync_schedules` in a background thread, so that the worker can start immediately."""

    def sync() -> None:
        try:
            sync_schedules(client, dict(schedules), worker.queues, on_checked)
        except ApiError as error:
            worker.abort(error)

    thread = threading.Thread(target=sync, name="raftq schedules", daemon=True)
    thread.start()
    return thread


def sync_schedules(
    client: Client,
    schedules: dict[str, dict[str, Any]],
    queues: Sequence[str] = ("*",),
    on_checked: Callable[[], object] = lambda: None,
) -> None:
    """Creates or updates the schedules, retrying after transient errors and until their limits are defined.

    Raises `Conflict` if another application has the name of a schedule, and `Forbidden` if a schedule for one of `queues` is
    missing and the token cannot create it. Calls `on_checked`, possibly several times, once neither is the case.
    """
    pause = threading.Event()
    served = {name for name, definition in schedules.items() if _is_in(queues, definition)}
    postponed: set[str] = set()
    forbidden: dict[str, Forbidden] = {}
    while schedules:
        if postponed >= schedules.keys():
            on_checked()
        name, definition = next(iter(schedules.items()))
        try:
            _define(client, name, definition)
        except Forbidden as error:
            forbidden[name] = error
        except (Invalid, TooLarge, Unauthorized) as error:
            if name not in postponed:
                log.error("cannot create or update the schedule for %s: %s", name, error)
            if error.details.get("cause") == "unknown_limit":
                postponed.add(name)
                schedules[name] = schedules.pop(name)  # The other schedules go first.
                pause.wait(PAUSE_S)
                continue
        except Conflict as error:
            raise Conflict(f"cannot create the schedule for {name}: {error}", error.details) from None
        except Error as error:
            log.info("cannot create the schedule for %s, retrying: %s", name, error)
            pause.wait(PAUSE_S)
            continue
        del schedules[name]

    if required := {name: error for name, error in forbidden.items() if name in served}:
        _require_existing(client, required)
    on_checked()


def _is_in(queues: Sequence[str], definition: Mapping[str, Any]) -> bool:
    return any(fnmatchcase(definition["spec"].get("queue", "default"), pattern) for pattern in queues)


def _require_existing(client: Client, forbidden: Mapping[str, Forbidden]) -> None:
    """A worker's token normally cannot create schedules, which a deploy must therefore have declared."""
    while True:
        try:
            existing = client.request("GET", "/v1/schedule-names")["names"]
            break
        except (Forbidden, Unauthorized, NotFound):
            raise
        except Error as error:
            log.info("cannot list the schedules, retrying: %s", error)
            time.sleep(PAUSE_S)

    if missing := [name for name in forbidden if name not in existing]:
        cause = forbidden[missing[0]]
        hint = "run `raftq-python deploy` before you start the worker"
        raise Forbidden(f"cannot create the missing schedule for {', '.join(missing)}: {cause}; {hint}", cause.details)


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
