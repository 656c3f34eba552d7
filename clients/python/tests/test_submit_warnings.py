"""A submission that might not do what it appears to do succeeds with a warning."""

from __future__ import annotations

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
