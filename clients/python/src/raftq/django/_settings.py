"""Reads a backend's `OPTIONS`, and shares one client among the backend objects that Django creates for each thread."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any, NamedTuple

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured

from ..client import Client
from ..functions import options as function_options

#: Each option is the `Client` argument of the same name in lowercase.
CLIENT_OPTIONS = ("SERVERS", "CA", "TOKEN", "TOKEN_FILE", "USER", "TIMEOUT", "DEFAULTS", "QUEUE_SETTINGS")
OPTIONS = (*CLIENT_OPTIONS, "JOB", "ENQUEUE_ON_COMMIT", "OUTBOX")
#: The job fields that are the same for every task. Django's own API sets the queue, the priority and the start time.
JOB_OPTIONS = (
    "retries",
    "backoff",
    "on_failure",
    "on_failure_run",
    "lost_limit",
    "rerun_on_loss",
    "lease_ms",
    "timeout_s",
    "grace_s",
    "expire_ms",
    "limits",
    "groups",
    "tenant",
)
#: The job fields that one task or one call can set.
TASK_OPTIONS = (*JOB_OPTIONS, "gpus", "resources", "meta", "unique", "on_conflict", "on_failure_job")

_clients: dict[tuple[str, str], Client] = {}


class BackendOptions(NamedTuple):
    """The validated options of one entry in `TASKS`."""

    client: Client
    job: Mapping[str, Any]
    enqueue_on_commit: bool
    #: The alias of the database whose outbox receives the jobs.
    outbox: str | None


def get_client(alias: str = "default") -> Client:
    """Returns the client for an entry in `TASKS`. One worker runs both the backend's tasks and this client's functions."""
    backends = getattr(settings, "TASKS", {})
    if alias != "default" and alias not in backends:
        raise ImproperlyConfigured(f"cannot find the backend {alias!r} in the TASKS setting")
    return parse_options(alias, backends.get(alias, {}).get("OPTIONS", {})).client


def parse_options(alias: str, options: Mapping[str, Any]) -> BackendOptions:
    """Raises `ImproperlyConfigured` if an option is unknown or invalid."""
    try:
        reject_unknown(options, OPTIONS)
        _check_outbox(options)
        reject_unknown(options.get("JOB", {}), JOB_OPTIONS)
        defaults = {name: value for name, value in dict(options.get("DEFAULTS", {})).items() if name in TASK_OPTIONS}
        job = function_options.validate({**defaults, **options.get("JOB", {})})

        arguments = {name.lower(): options[name] for name in CLIENT_OPTIONS if name in options}
        # The key includes the arguments, because tests can override the settings.
        key = (alias, repr(arguments))
        client = _clients.get(key) or _clients.setdefault(key, _new_client(alias, arguments))
    except (TypeError, ValueError) as error:
        raise ImproperlyConfigured(f"invalid TASKS[{alias!r}]['OPTIONS']: {error}") from None
    return BackendOptions(client, job, bool(options.get("ENQUEUE_ON_COMMIT", True)), options.get("OUTBOX"))


def outbox_of(client: Client) -> str | None:
    """Returns the `OUTBOX` of the entry in `TASKS` that has this client."""
    for alias, backend in getattr(settings, "TASKS", {}).items():
        if (database := backend.get("OPTIONS", {}).get("OUTBOX")) and get_client(alias) is client:
            return str(database)
    return None


def _check_outbox(options: Mapping[str, Any]) -> None:
    if options.get("OUTBOX") is None:
        return
    if options["OUTBOX"] not in settings.DATABASES:
        raise ValueError(f"OUTBOX is {options['OUTBOX']!r}: expected the name of an entry in DATABASES, such as 'default'")
    if not options.get("ENQUEUE_ON_COMMIT", True):
        raise ValueError("a job in the OUTBOX always waits for the commit: remove ENQUEUE_ON_COMMIT")


def reject_unknown(options: Mapping[str, Any], known: tuple[str, ...]) -> None:
    for name in options:
        if name not in known:
            raise ValueError(f"unknown option {name!r}: expected one of {', '.join(known)}")


def _new_client(alias: str, arguments: Mapping[str, Any]) -> Client:
    client = Client(**arguments)
    client.functions.application.discover = partial(_discover, alias)
    return client


def _discover(alias: str) -> None:
    from ._startup import Project  # noqa: PLC0415  That module imports this one.

    Project(alias, [], []).register_all()
