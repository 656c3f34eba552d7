"""What an application declares for all of its functions."""

from __future__ import annotations

import copy
import warnings
from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import Any, Literal, TypedDict

from ..spec import times_to_ms, unknown_field
from . import options as function_options
from .schedules import FIELDS

#: The options that make a function periodic.
TRIGGERS = frozenset({"cron", "every_ms"})
#: The options that describe one function or one call.
NEVER_DEFAULTS = TRIGGERS | {"kind", "name", "unique", "idempotency_key", "run_at_ms"}


class QueueSettings(TypedDict, total=False):
    """The settings that a deploy gives a queue. `None` restores a default."""

    fair: bool
    delete_after_ms: int | timedelta | Literal["never"] | None
    finish_failed_after_ms: int | timedelta | None
    failed_jobs_max: int | None


class Application:
    """The declarations of one client, and what the loader knows about them."""

    def __init__(self, defaults: Mapping[str, Any] | None, queue_settings: Mapping[str, QueueSettings] | None) -> None:
        self.defaults = copy.deepcopy(dict(defaults or {}))
        function_options.validate(self.defaults)
        for name in sorted(NEVER_DEFAULTS & self.defaults.keys()):
            raise TypeError(f"cannot give all functions the same {name}: set it for one function or one call")

        self.queue_settings = {queue: times_to_ms(settings) for queue, settings in (queue_settings or {}).items()}
        for queue, settings in self.queue_settings.items():
            if unknown := unknown_field(settings, QueueSettings):
                raise TypeError(f"invalid setting {unknown[0]} of the queue {queue}: {unknown[1]}")

        #: The queues that a worker serves although no function declares them.
        self.extra_queues: set[str] = set()
        #: The discovered modules that could not be imported, and whose functions are therefore missing.
        self.failed_imports: list[str] = []
        #: Registers the functions that a framework finds without the application importing them.
        self.discover: Callable[[], object] = lambda: None

    def options_of(self, name: str | None, declared: Mapping[str, Any]) -> dict[str, Any]:
        """Checks the arguments of a decorator, and adds the defaults. A declared `None` removes a default."""
        if "idempotency_key" in declared:
            raise TypeError("cannot give all calls one idempotency_key: set it per call, as in f.using(idempotency_key=...)")
        if name is None and "name" in declared and "kind" not in declared:
            warnings.warn(
                "name= only labels the jobs, so moving or renaming this function would strand its queued calls; "
                f"to name the function, pass the name by position, as in @client.task({declared['name']!r})",
                stacklevel=function_options.caller_level(),
            )

        is_periodic = not TRIGGERS.isdisjoint(declared)
        options = {option: value for option, value in self.defaults.items() if is_periodic or option not in FIELDS}
        options.update(declared)
        return {option: value for option, value in options.items() if value is not None or option not in self.defaults}
