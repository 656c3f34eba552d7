"""Repeats background requests, and counts their failures instead of stopping."""

from __future__ import annotations

import asyncio
import collections
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from .client import REQUEST_ERRORS

RETRY_SECONDS = 0.5


@dataclass
class Activity:
    """A task that runs after `delay` seconds, and then again `pause` seconds after each completion."""

    name: str
    task: Callable[[], Awaitable[object]]
    pause: float
    delay: float = 0.0


@dataclass
class ActivityLog:
    completions: collections.Counter[str] = field(default_factory=collections.Counter)
    failures: collections.Counter[str] = field(default_factory=collections.Counter)
    last_errors: dict[str, str] = field(default_factory=dict)

    async def run(self, activity: Activity) -> None:
        """Repeats the activity until it is canceled."""
        await asyncio.sleep(activity.delay)
        while True:
            try:
                await activity.task()
                self.completions[activity.name] += 1
                await asyncio.sleep(activity.pause)
            except REQUEST_ERRORS as error:
                self.failures[activity.name] += 1
                self.last_errors[activity.name] = str(error)
                await asyncio.sleep(max(activity.pause, RETRY_SECONDS))
