"""A submission that might not do what it appears to do succeeds with a warning."""

from __future__ import annotations

from typing import Any

import pytest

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
