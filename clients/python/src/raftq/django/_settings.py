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
OPTIONS = (*CLIENT_OPTIONS, "JOB", "ENQUEUE_ON_COMMIT")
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
TASK_OPTIONS = (*JOB_OPTIONS, "gpus", "resources", "meta", "unique", "on_conflict")

_clients: dict[tuple[str, str], Client] = {}


class BackendOptions(NamedTuple):
    """The validated options of one entry in `TASKS`."""

    client: Client
    job: Mapping[str, Any]
    enqueue_on_commit: bool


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
        reject_unknown(options.get("JOB", {}), JOB_OPTIONS)
        defaults = {name: value for name, value in dict(options.get("DEFAULTS", {})).items() if name in TASK_OPTIONS}
        job = function_options.validate({**defaults, **options.get("JOB", {})})

        arguments = {name.lower(): options[name] for name in CLIENT_OPTIONS if name in options}
        # The key includes the arguments, because tests can override the settings.
        key = (alias, repr(arguments))
        client = _clients.get(key) or _clients.setdefault(key, _new_client(alias, arguments))
    except (TypeError, ValueError) as error:
        raise ImproperlyConfigured(f"invalid TASKS[{alias!r}]['OPTIONS']: {error}") from None
    return BackendOptions(client, job, bool(options.get("ENQUEUE_ON_COMMIT", True)))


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
