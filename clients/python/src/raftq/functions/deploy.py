"""Declares an application's schedules, limits and queue settings as a set."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple, TypedDict, Union

from .._wire.request import segment, write
from ..spec import serialize_spec, times_to_ms
from .schedules import cancel_waiting_runs, stored_spec, undeclared_schedules

if TYPE_CHECKING:
    from ..client import Client

log = logging.getLogger("raftq")

#: A concurrency such as `4`, a rate such as `"50/s"`, or a list with one of each.
Limit = Union[int, str, list[Union[int, str]]]


class DeployOptions(TypedDict, total=False):
    #: Further schedules by name, each with a `spec` and the timing of `set_schedule`.
    schedules: Mapping[str, Mapping[str, Any]]
    #: Further limits by name. They replace those of the functions.
    limits: Mapping[str, Limit]
    #: Whether to remove what the application declared before and no longer declares.
    prune: bool
    #: Whether to prune even if the functions appear not to be loaded.
    force: bool
    dry_run: bool


class Change(NamedTuple):
    """What a deploy does to one name."""

    #: `schedule`, `limit` or `queue`.
    type: str
    name: str
    #: `create`, `update`, `unchanged`, `remove`, or `obsolete` for what only `prune` would remove.
    action: str


def deploy(client: Client, application: str, options: DeployOptions) -> list[Change]:
    for name in options.keys() - DeployOptions.__annotations__.keys():
        raise TypeError(f"invalid option {name}: expected schedules, limits, prune, force or dry_run")

    functions = client.functions
    functions.application.discover()
    reason = _reason_not_to_prune(client, options)

    schedules = functions.schedules
    schedules.update((name, dict(schedule)) for name, schedule in options.get("schedules", {}).items())
    limits = options.get("limits", {})
    body: dict[str, Any] = {
        "schedules": {name: _encoded(name, schedule) for name, schedule in schedules.items()},
        "limits": {**_limits_of(functions.limit_groups, limits), **limits},
        "prune": options.get("prune", False),
        "dry_run": options.get("dry_run", False),
        "queues": functions.application.queue_settings,
    }
    unowned = [name for name in undeclared_schedules(client) if name not in schedules]

    def send(**overrides: bool) -> list[Change]:
        changes = client.call(write("PUT", f"/v1/applications/{segment(application)}", {**body, **overrides}, _changes))
        return [Change("schedule", name, "remove" if body["prune"] else "obsolete") for name in unowned] + changes

    if not body["prune"]:
        return send()

    planned = send(dry_run=True)
    removals = [change for change in planned if change.action == "remove"]
    if reason is not None and removals:
        names = ", ".join(change.name for change in removals)
        raise ValueError(f"cannot prune {names} from {application}: {reason}; fix that, or force the deploy")
    if body["dry_run"]:
        return planned

    queues = {change.name: stored_spec(client, change.name)["queue"] for change in removals if change.type == "schedule"}
    changes = send()
    for name in unowned:
        client.remove_schedule(name)
    for name, queue in queues.items():
        cancel_waiting_runs(client, name, queue)
    return changes


def _reason_not_to_prune(client: Client, options: DeployOptions) -> str | None:
    """A function that was not loaded looks exactly like a function that was deleted."""
    if options.get("force") or not options.get("prune"):
        return None
    if failed := client.functions.application.failed_imports:
        return f"{', '.join(failed)} could not be imported"
    has_declarations = len(client.functions) or options.get("schedules") or options.get("limits")
    return None if has_declarations else "it has loaded no functions"


def _encoded(name: str, schedule: Mapping[str, Any]) -> dict[str, Any]:
    if "spec" not in schedule:
        raise ValueError(f"invalid schedule {name}: expected a `spec` next to its timing")
    return {**times_to_ms(schedule), "spec": serialize_spec(schedule["spec"])}


def _limits_of(entries: Iterable[str], overridden: Mapping[str, Limit]) -> dict[str, list[str]]:
    """Collects entries such as `smtp:50/s`. A group can have one rate and one concurrency."""
    parts: dict[str, dict[bool, str]] = {}
    for entry in entries:
        name, colon, limit = entry.rpartition(":")
        if colon and name not in overridden:
            is_rate = "/" in limit
            other = parts.setdefault(name, {}).setdefault(is_rate, limit)
            if other != limit:
                raise ValueError(f"cannot deploy the limit {name}: the functions declare both {other} and {limit}; choose one")
    return {name: list(limits.values()) for name, limits in parts.items()}


def _changes(response: Mapping[str, Any]) -> list[Change]:
    return [Change(change["type"], change["name"], change["action"]) for change in response["changes"]]
