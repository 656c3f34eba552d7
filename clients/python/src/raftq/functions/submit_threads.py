"""Lets asyncio code use the blocking client of a function."""

from __future__ import annotations

import functools
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from typing import TypeVar

T = TypeVar("T")

# Each concurrent `adelay` occupies a thread, so the event loop's small default pool would limit the size of a batch.
THREADS_MAX = 256


async def in_submit_thread(call: Callable[[], T]) -> T:
    import asyncio  # noqa: PLC0415  A top-level import would slow the startup of every worker process.

    return await asyncio.get_running_loop().run_in_executor(_threads(os.getpid()), copy_context().run, call)


@functools.cache
def _threads(_process: int) -> ThreadPoolExecutor:
    """Returns one pool per process, because a forked process inherits no threads."""
    return ThreadPoolExecutor(THREADS_MAX, "raftq adelay")
