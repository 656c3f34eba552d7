"""`check_replays` passes over no workflow that it has selected."""

from __future__ import annotations

import pytest
from fake_node import Mock

import raftq
from raftq.testing import check_replays


def test_check_of_replays_reports_renamed_function(mock: Mock) -> None:
    client = raftq.Client(mock.address)
    client.task("purchase")(lambda: None)
    op = {"kind": "python:order", "args": {"function": "order"}, "status": "queued", "attempts": 1}
    mock.answers = [
        (200, {"jobs": [{"id": 7, "step_count": 1}], "next": None}),
        (200, {"id": 7, "received_at": 0, "ops": [op]}),
        (200, {"steps": [{"name": "approval", "type": "signal", "status": "waiting"}], "children": [], "next": None}),
    ]

    with pytest.raises(AssertionError, match=r"1 of 1 workflows:\njob 7 \(order\): no function serves it"):
        check_replays(client)
