"""A signal handler can raise an exception at any point of `submit`."""

from __future__ import annotations

import itertools
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from types import FrameType

import pytest
from conftest import eventually
from fake_node import Mock, Request

import raftq


def is_interrupted(call: Callable[[], object], point: int) -> bool:
    """Raises `KeyboardInterrupt` where Python handles signals: on entering a function, or on leaving a native one."""
    points = itertools.count()

    def interrupt(frame: FrameType, event: str, native: object) -> None:
        # Python 3.15 reports this call of a `with` statement to a profiler, but handles no signal before the block has begun.
        if getattr(native, "__name__", None) == "__enter__":
            return
        if event in ("call", "c_return") and "/raftq/" in frame.f_code.co_filename and next(points) == point:
            raise KeyboardInterrupt

    try:
        sys.setprofile(interrupt)
        call()
    except KeyboardInterrupt:
        return True
    finally:
        sys.setprofile(None)
    return next(points) > point  # Python ignores an exception in the cleanup of a generator.


@pytest.mark.parametrize("has_rival", [False, True], ids=["alone", "behind another call"])
def test_submit_after_interrupt_at_any_point_gets_its_own_job(mock: Mock, *, has_rival: bool) -> None:
    is_open = threading.Event()
    is_held = threading.Event()

    def respond(request: Request) -> tuple[int, object]:
        jobs = request.body.get("jobs", [request.body])
        if jobs[0]["args"] == 1:
            is_held.set()
            eventually(lambda: is_open.wait(0.001) or client._batchers.current()._is_draining)
        return 200, {"results": [{"ok": True, "id": job["args"], "existed": False} for job in jobs]}

    mock.otherwise = respond
    client = raftq.Client(mock.address, timeout=30)
    client.submit(kind="k", args=2)

    with ThreadPoolExecutor(1) as pool:
        for point in itertools.count():
            is_open.clear()
            is_held.clear()
            eventually(lambda: not client._batchers.current()._is_draining)
            rival = pool.submit(client.submit, kind="k", args=1) if has_rival else None
            assert rival is None or is_held.wait(30)

            has_point = is_interrupted(lambda: client.submit(kind="k", args=2), point)
            is_open.set()

            assert client.submit(kind="k", args=3).id == 3, point
            assert rival is None or rival.result(30).id == 1, point
            if not has_point:
                break

    assert point > 30
