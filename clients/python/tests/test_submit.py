"""Idempotency keys, submit hooks and schedules."""

from __future__ import annotations

import asyncio
import contextvars
import datetime

import pytest
from fake_node import Mock, refusal

import raftq
from raftq.spec import Spec


def test_submit_with_same_idempotency_key_creates_one_job(client: raftq.Client, queue: str) -> None:
    first, second = (client.submit(queue=queue, body="x", idempotency_key=queue) for _ in range(2))
    assert first == second

    with pytest.raises(ValueError, match="not empty"):
        client.submit(body="x", idempotency_key="")


def test_submit_hook_sees_callers_context_and_leaves_spec_unchanged(client: raftq.Client, queue: str) -> None:
    tenant = contextvars.ContextVar[str]("tenant")
    spec: Spec = {"queue": queue, "body": "x", "meta": {"source": "test"}}
    client.before_submit(lambda job: job.setdefault("meta", {}).update(tenant=tenant.get()))
    function = client.task("hooked", queue=queue)(lambda: None)

    tenant.set("ann")
    jobs = [client.submit(**spec), *client.submit_all([spec]), function.delay().job, asyncio.run(function.adelay()).job]

    assert [job.refresh().fields["meta"]["tenant"] for job in jobs] == ["ann"] * 4
    assert spec["meta"] == {"source": "test"}


def test_set_schedule_is_listed_until_removed(client: raftq.Client, queue: str) -> None:
    created = client.set_schedule(queue, {"queue": queue, "body": b"x"}, every_ms=datetime.timedelta(days=1))
    assert created["every_ms"] == 86_400_000
    assert queue in [schedule["name"] for schedule in client.schedules()]
    client.remove_schedule(queue)
    with pytest.raises(raftq.NotFound):
        client.remove_schedule(queue)


def test_submit_rejected_by_cluster_limit_is_not_retried(mock: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftq._transport.retry.ATTEMPT_S", 120)
    status, body = refusal("busy", 429)
    mock.otherwise = lambda _: (status, {**body, "results": [{"ok": False, **body}]})
    with pytest.raises(raftq.Busy):
        raftq.Client(mock.address, timeout=120).submit(body="x")
    assert len(mock.requests) == 1


def test_unique_call_gives_each_tenant_its_own_job(client: raftq.Client, queue: str) -> None:
    @client.task(queue, queue=queue, unique_call=True)
    def report(month: int) -> int:
        return month

    first, second = ([report.using(tenant=tenant).delay(3).id for tenant in ("acme", "globex")] for _ in range(2))

    assert first[0] != first[1]
    assert first == second
