"""How a worker handles responses that a healthy cluster rarely returns."""

from __future__ import annotations

import math
import threading
import time
from typing import Any

import pytest
from conftest import LEASE_S, eventually
from fake_node import Mock, Request, refusal

import raftq


class Queue:
    """A mock queue that grants a fixed number of jobs, and rejects lease calls as scripted."""

    def __init__(self, mock: Mock, jobs: int, lease_ms: int = 60_000) -> None:
        self.left = list(range(1, jobs + 1))
        self.lease_ms = lease_ms
        self.is_first_claim_empty = False
        self.refusals: list[Any] = []
        self.start_refusals: list[tuple[int, Any]] = []
        self.claim_refusal: tuple[int, Any] | None = None
        self.calls: list[dict[str, Any]] = []
        mock.otherwise = self.answer

    def answer(self, request: Request) -> tuple[int, Any]:
        if request.path == "/v1/claim":
            if not self.left:
                time.sleep(0.05)
            is_empty = self.is_first_claim_empty and "wait_ms" not in request.body
            return self.claim_refusal or (200, {"jobs": [] if is_empty else self.claim(request.body)})
        if request.path != "/v1/leases":
            return 200, {"jobs": [], "next": None}

        items = request.body["items"]
        if all(item["do"] == "start" for item in items):
            if self.start_refusals:
                return self.start_refusals.pop(0)
            return 200, {"results": [self.result(item, {}) for item in items], "jobs": []}

        rejection = self.refusals.pop(0) if self.refusals else None
        if isinstance(rejection, tuple):
            return rejection

        self.calls += items
        results = [self.result(item, rejection or {}) for item in items]
        return 200, {"results": results, "jobs": self.claim(request.body.get("claim"))}

    def claim(self, claim: Any) -> list[dict[str, Any]]:
        count = claim["max"] if claim else 0
        granted, self.left = self.left[:count], self.left[count:]
        op = {"index": 0, "kind": "body", "body": "x", "attempts": 1}
        return [{"job": {"id": job}, "op": op, "lease": job, "lease_ms": self.lease_ms} for job in granted]

    def result(self, item: dict[str, Any], refused: dict[int, str]) -> dict[str, Any]:
        if item["job"] in refused:
            code = refused[item["job"]]
            return {"ok": False, "error": {"code": code, "message": f"this is {code}", "details": {}}}
        return {"ok": True, "cancel": "none", "lease_ms": self.lease_ms}

    def ends(self) -> list[tuple[int, str]]:
        return [(item["job"], item.get("outcome", item["do"])) for item in self.calls if item["do"] != "touch"]


def work(mock: Mock, slots: int = 1, count: int = 1) -> None:
    with raftq.Client(mock.address, timeout=5).worker("q", slots=slots) as worker:
        for _ in range(count):
            next(worker).succeed("done")


def test_report_is_kept_while_the_disks_are_full(mock: Mock) -> None:
    queue = Queue(mock, jobs=1)
    queue.refusals = [refusal("no_space", 507)]
    work(mock)
    assert queue.ends() == [(1, "success")]


def test_running_task_is_renewed_while_the_disks_reject_another_result(mock: Mock) -> None:
    queue = Queue(mock, jobs=2, lease_ms=6_000)

    def reject_outcomes(request: Request) -> tuple[int, Any]:
        has_outcome = request.path == "/v1/leases" and any(item["do"] == "finish" for item in request.body["items"])
        return refusal("no_space", 507) if has_outcome else queue.answer(request)

    mock.otherwise = reject_outcomes
    with raftq.Client(mock.address, timeout=60).worker("q", slots=2) as worker:
        finished = next(worker)
        running = next(worker)
        finished.succeed()
        try:
            eventually(lambda: any(item["do"] == "touch" and item["job"] == running.id for item in queue.calls))
        finally:
            mock.otherwise = queue.answer
        running.succeed()
    assert sorted(queue.ends()) == [(1, "success"), (2, "success")]


def test_success_after_lost_response_and_full_disk_stays_a_success(mock: Mock) -> None:
    queue = Queue(mock, jobs=1)
    queue.refusals = [refusal("outcome_unknown", 504), refusal("no_space", 507)] * 2
    with raftq.Client(mock.address, timeout=60).worker("q") as worker:
        next(worker).succeed()
    assert queue.ends() == [(1, "success")]


def test_job_is_started_once_there_is_space_again(mock: Mock) -> None:
    queue = Queue(mock, jobs=1)
    queue.is_first_claim_empty = True
    queue.start_refusals = [refusal("no_space", 507)]
    work(mock)
    assert not queue.start_refusals
    assert queue.ends() == [(1, "success")]


def test_rejected_batch_is_resent_in_parts(mock: Mock) -> None:
    queue = Queue(mock, jobs=3)
    queue.refusals = [refusal("too_large", 413), refusal("too_large", 413)]
    work(mock, slots=3, count=3)
    assert sorted(queue.ends()) == [(1, "failure"), (2, "success"), (3, "success")]


def test_tasks_of_one_claim_share_a_report(mock: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftq.worker.lease_keeper.COHORT_GAP_S", 600)
    monkeypatch.setattr("raftq.worker.lease_keeper.COHORT_WINDOW_S", 600)
    queue = Queue(mock, jobs=3)
    queue.is_first_claim_empty = True

    with raftq.Client(mock.address, timeout=5).worker("q", slots=3) as worker:
        for task in [next(worker) for _ in range(3)]:
            task.succeed()
            time.sleep(0.01)
        eventually(queue.ends)

    assert queue.ends() == [(1, "success"), (2, "success"), (3, "success")]
    sent = [request.body["items"] for request in mock.requests if request.path == "/v1/leases"]
    assert [len(items) for items in sent] == [3, 3], "they are started together, and end together"


def test_renewal_of_a_lone_task_waits_for_no_cohort(mock: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftq.worker.lease_keeper.COHORT_GAP_S", 600)
    monkeypatch.setattr("raftq.worker.lease_keeper.COHORT_WINDOW_S", 600)
    queue = Queue(mock, jobs=1)
    with raftq.Client(mock.address, timeout=5).worker("q") as worker, next(worker) as task:
        worker._lease_keeper.renew(task)
        eventually(lambda: queue.calls)
    assert [item["do"] for item in queue.calls] == ["touch", "finish"]


def test_rejected_outcome_becomes_a_failure(mock: Mock) -> None:
    queue = Queue(mock, jobs=1)
    queue.refusals = [{1: "too_large"}]
    work(mock)
    assert queue.ends() == [(1, "success"), (1, "failure")]
    assert queue.calls[1]["error"] == "this is too_large"


def test_stale_lease_is_not_reported_again(mock: Mock) -> None:
    queue = Queue(mock, jobs=2)
    queue.refusals = [{1: "stale_lease"}]
    work(mock, count=2)
    assert queue.ends() == [(1, "success"), (2, "success")]


@pytest.mark.parametrize(("has_seen_loss", "outcome"), [(False, "success"), (True, "release")])
def test_outcome_after_local_expiry_is_sent_unless_work_was_cut_short(mock: Mock, has_seen_loss: bool, outcome: str) -> None:
    queue = Queue(mock, jobs=1, lease_ms=LEASE_S * 1000)
    queue.refusals = [refusal("no_space", 507)] * 100

    with raftq.Client(mock.address, timeout=60).worker("q") as worker:
        task = next(worker)
        eventually(lambda: task.lost if has_seen_loss else task.is_lost)
        queue.refusals.clear()
        task.succeed()

    assert queue.ends() == [(1, outcome)]


def test_update_after_outcome_does_not_block_shutdown(mock: Mock, caplog: pytest.LogCaptureFixture) -> None:
    queue = Queue(mock, jobs=1)

    def loop() -> None:
        with raftq.Client(mock.address, timeout=5).worker("q") as worker:
            with next(worker) as task:
                pass
            while not queue.ends():
                time.sleep(0.01)
            task.log("sent")
            task.progress(1)
            task.checkpoint(1)

    thread = threading.Thread(target=loop, daemon=True)
    thread.start()
    thread.join(10)
    assert not thread.is_alive()
    assert [item["do"] for item in queue.calls] == ["finish"]
    assert "job 1 has finished, so its log was discarded" in caplog.text


def test_rejected_claim_lets_running_tasks_finish(mock: Mock) -> None:
    queue = Queue(mock, jobs=1)
    with raftq.Client(mock.address, timeout=5).worker("q", slots=2, grace=0) as worker:
        task = next(worker)

        queue.claim_refusal = refusal("forbidden", 403)
        with pytest.raises(raftq.ApiError, match="forbidden"):
            next(worker)

        assert worker.ends_at == math.inf
        task.succeed()
    assert queue.ends() == [(1, "success")]


def test_each_job_has_a_line_in_the_log(mock: Mock, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "raftq")
    Queue(mock, jobs=1)
    work(mock)
    assert "job 1 (body) succeeded after" in caplog.text


def test_error_after_the_end_of_a_task_is_logged(mock: Mock, caplog: pytest.LogCaptureFixture) -> None:
    queue = Queue(mock, jobs=1)
    with raftq.Client(mock.address, timeout=5).worker("q") as worker, next(worker) as task:
        task.succeed()
        raise ValueError("too late")
    assert queue.ends() == [(1, "success")]
    assert "job 1 had already finished before this error: ValueError('too late')" in caplog.text


def test_loop_that_completes_no_task_warns(mock: Mock, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftq.worker.STALL_WARNING_S", 0.05)
    Queue(mock, jobs=2)
    with raftq.Client(mock.address, timeout=5).worker("q", grace=0) as worker:
        task = next(worker)
        consumer = threading.Thread(target=lambda: list(worker), daemon=True)
        consumer.start()

        deadline = time.monotonic() + 10
        while "put `with task:` around the work" not in caplog.text:
            assert time.monotonic() < deadline
            time.sleep(0.01)
        task.succeed()


def test_log_for_result_that_resembles_a_lease_call_reports_success(mock: Mock, caplog: pytest.LogCaptureFixture) -> None:
    Queue(mock, jobs=1)
    caplog.set_level("INFO", "raftq")

    with raftq.Client(mock.address).worker() as worker:
        next(worker).succeed({"do": "suspend"})

    assert "job 1 (body) succeeded" in caplog.text


def test_close_waits_for_failure_hook_of_rejected_result(mock: Mock) -> None:
    Queue(mock, jobs=1).refusals = [{1: "too_large"}]
    client = raftq.Client(mock.address)
    is_closed = threading.Event()
    closed_during_hook: list[bool] = []
    client.functions.on_failed(lambda _: closed_during_hook.append(is_closed.wait(1)))

    with client.worker(grace=60) as worker:
        next(worker).succeed("result")
    is_closed.set()

    assert closed_during_hook == [False]
