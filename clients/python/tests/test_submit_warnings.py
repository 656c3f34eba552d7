"""A submission that might not do what it appears to do succeeds with a warning."""

from __future__ import annotations

from typing import Any

import pytest
from fake_node import Mock

import raftq
from raftq._endpoints import warn_once


@pytest.fixture
def client() -> raftq.Client:
    """A client whose address has no server, in a process that has not warned yet."""
    warn_once.cache_clear()
    return raftq.Client("127.0.0.1:1")


@pytest.mark.parametrize(
    ("options", "argument", "count"),
    [
        ({"unique_call": True}, 1, 1),
        ({"debounce_ms": 1000}, 1, 1),
        ({"unique_call": True, "kind": "report"}, 1, 1),
        ({"unique_call": True}, ["acme", {"customer": 17}], 0),
        ({"debounce_ms": 1000, "unique": "written"}, 1, 0),
        ({}, 1, 0),
    ],
)
def test_derived_key_that_omits_the_tenant_warns_once(
    client: raftq.Client, caplog: pytest.LogCaptureFixture, options: dict[str, Any], argument: Any, count: int
) -> None:
    report = client.task("report", **options)(lambda _: None)

    specs = [report.using(tenant=tenant).spec(argument) for tenant in ("acme", "17")]

    assert caplog.text.count("tenants share the jobs of report") == count
    assert [spec.get("unique") for spec in specs] == [report.spec(argument).get("unique")] * 2


@pytest.mark.parametrize(
    ("rerun_on_loss", "outcome", "count"), [(False, "retried", 2), (False, "existing", 0), (True, "retried", 0)]
)
def test_retry_of_job_that_must_not_run_twice_warns_each_time(
    mock: Mock, caplog: pytest.LogCaptureFixture, rerun_on_loss: bool, outcome: str, count: int
) -> None:
    spec: Any = {"kind": "capture", "unique": "order-1", "on_conflict": "skip_succeeded", "rerun_on_loss": rerun_on_loss}
    result = {"ok": True, "id": 7, "existed": True, "outcome": outcome}
    mock.answers = [(200, {"results": [result]}), (200, {"results": [{**result, "id": 6}, result]})]

    with raftq.Client(mock.address) as client:
        client.submit(**spec)
        client.submit_all([{**spec, "unique": "order-2", "rerun_on_loss": True}, spec])

    assert caplog.text.count("runs again") == count
    assert caplog.text.count("job 7 runs again") == count


@pytest.mark.parametrize(
    ("limits", "count"), [(["customer-1:2"], 1), (["partner", "customer-1:2"], 0), (["partner:5/s"], 0), ([], 0)]
)
def test_limits_that_drop_a_declared_limit_warn_once(
    client: raftq.Client, caplog: pytest.LogCaptureFixture, limits: list[str], count: int
) -> None:
    sync = client.task("sync", limits=["partner:5/s"])(lambda: None)

    assert sync.using(limits=limits).spec()["limits"] == limits
    sync.using(limits=["partner", "other"]).using(limits=limits)

    assert caplog.text.count("drops a limit of sync") == count


@pytest.mark.parametrize("dry_run", [False, True])
def test_deploy_that_removes_a_limit_warns(mock: Mock, caplog: pytest.LogCaptureFixture, dry_run: bool) -> None:
    changes = [("schedule", "report", "remove"), ("limit", "partner", "remove"), ("limit", "partner-api", "create")]
    mock.answers = [(200, {"changes": [dict(zip(("type", "name", "action"), change)) for change in changes]})]

    with raftq.Client(mock.address) as client:
        client.deploy("shop", limits={"partner-api": "5/s"}, prune=True, dry_run=dry_run)

    (message,) = caplog.messages
    assert message.endswith("no longer limited: partner")
