"""The exception classes, and the retries and redirects that the conformance suite doesn't cover."""

from __future__ import annotations

import json
import pathlib
import re
from typing import Any

import pytest
from fake_node import Mock, redirect, refusal

import raftq
from raftq import _endpoints as endpoints
from raftq._transport import retry
from raftq._transport.nodes import NodeSelector
from raftq._wire.http11 import Response

SUBMITTED = (200, {"results": [{"ok": True, "id": 7, "existed": False}]})


def test_sequential_writes_use_distinct_keys_on_one_connection(mock: Mock) -> None:
    mock.otherwise = lambda _: SUBMITTED
    client = raftq.Client(mock.address)
    for _ in range(3):
        client.submit(body="x")
    assert len({request.key for request in mock.requests}) == 3
    assert mock.connections == 1


def test_unreachable_leader_is_remembered_for_forwarding(mock: Mock) -> None:
    with Mock() as stopped_node:
        leader = stopped_node.address
    mock.otherwise = lambda request: SUBMITTED if request.headers.get("raftq-forward") == "1" else redirect(leader)
    client = raftq.Client(mock.address, token="secret")
    assert [client.submit(body="x").id for _ in range(2)] == [7, 7]
    forwards = [request.headers.get("raftq-forward") for request in mock.requests]
    assert forwards == ["0", "0", "1", "0", "1"]


def test_redirect_loop_backs_off(mock: Mock) -> None:
    with Mock() as other:
        mock.otherwise = lambda _: redirect(other.address)
        other.otherwise = lambda _: redirect(mock.address)
        with pytest.raises(raftq.Error):
            raftq.Client(mock.address, timeout=0.5).submit(body="x")
        assert len(mock.requests) + len(other.requests) < 100


def test_submit_to_closed_port_raises_unreachable() -> None:
    with Mock() as stopped_node:
        address = stopped_node.address
    with pytest.raises(raftq.Unreachable):
        raftq.Client(address, timeout=60).submit(body="x")


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        (refusal("drained"), raftq.Drained),
        (refusal("code_of_a_later_version", 418), raftq.ApiError),
        ((404, {"detail": "Not Found"}), raftq.BadAnswer),
    ],
)
def test_error_response_raises_its_exception_class(mock: Mock, response: tuple[int, Any], expected: type[raftq.Error]) -> None:
    mock.otherwise = lambda _: response

    with pytest.raises(raftq.Error) as raised:
        raftq.Client(mock.address).submit(body="x")

    assert raised.type is expected


def test_every_documented_code_has_an_exception() -> None:
    page = (pathlib.Path(__file__).parents[3] / "docs/reference/errors.md").read_text()
    table = page.split("| Code | Status |")[1].split("\n\n")[0]
    codes = set(re.findall(r"^\| `(\w+)` \|", table, re.MULTILINE))
    assert len(codes) > 20
    assert codes == set(raftq.ApiError.by_code)


def test_write_on_closed_idle_connection_is_retried_with_its_key(mock: Mock) -> None:
    mock.answers = [SUBMITTED, None, SUBMITTED]
    client = raftq.Client(mock.address)
    client.submit(body="x")
    client.submit(body="y")
    assert mock.requests[1].key == mock.requests[2].key


def test_write_on_closed_idle_connection_without_leader_has_unknown_outcome(mock: Mock) -> None:
    mock.answers = [SUBMITTED, None]
    mock.otherwise = lambda _: refusal("no_leader")
    client = raftq.Client(mock.address, timeout=0.3)
    client.submit(body="x")
    with pytest.raises(raftq.OutcomeUnknown):
        client.submit(body="y")


def test_deadline_after_busy_and_failed_connections_reports_busy(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = [0.0]
    monkeypatch.setattr(retry, "now", lambda: clock[0])
    state = retry.RetryState(endpoints.queues(), NodeSelector("a:1"), retry.IdempotencyKeys(), None, 10)
    state.on_response(Response(429, {}, json.dumps(refusal("busy")[1]).encode()))
    clock[0] = 10
    with pytest.raises(raftq.Busy):
        state.on_failure(retry.TransportFailure("connection refused", sent=False))


def test_read_that_fails_on_one_node_is_retried_on_the_next(mock: Mock) -> None:
    with Mock() as corrupt:
        corrupt.otherwise = lambda _: refusal("internal", 500)
        mock.otherwise = lambda _: refusal("not_found", 404, id=1)

        with pytest.raises(raftq.NotFound):
            raftq.Client([corrupt.address, mock.address]).job(1)

        with pytest.raises(raftq.Internal):
            raftq.Client(corrupt.address).job(1)

        assert len(corrupt.requests) == 2
        assert len(mock.requests) == 1


def test_expired_token_is_raised_only_if_all_nodes_agree(mock: Mock) -> None:
    with Mock() as wrong:
        wrong.otherwise = lambda _: refusal("unauthorized", 401, reason="expired")
        mock.answers = [SUBMITTED]
        client = raftq.Client([wrong.address, mock.address])

        assert client.submit(body="x").id == 7

        mock.otherwise = wrong.otherwise
        with pytest.raises(raftq.Unauthorized):
            client.submit(body="x")


def test_aborted_atomic_batch_raises_its_cause(mock: Mock) -> None:
    rejections = [
        {"ok": False, "error": {"code": code, "message": code, "details": {}}} for code in ("aborted", "invalid", "aborted")
    ]
    mock.otherwise = lambda _: (200, {"results": rejections})
    with pytest.raises(raftq.Invalid):
        raftq.Client(mock.address).submit_all([{"body": "x"}] * 3)


@pytest.mark.parametrize("servers", ["", "node1", "node1:x", ":7401", "me@node1:7401", "node1:0", "node 1:7401"])
def test_invalid_server_address_is_rejected(servers: str) -> None:
    with pytest.raises(ValueError, match="server"):
        raftq.Client(servers)


def test_user_with_line_break_is_rejected(mock: Mock) -> None:
    with pytest.raises(ValueError, match="header"):
        raftq.Client(mock.address, user="me\r\nraftq-forward: 1").queues()


def test_submit_with_invalid_json_sends_nothing(mock: Mock) -> None:
    with pytest.raises(TypeError, match="JSON"):
        raftq.Client(mock.address).submit(kind="x", args=float("nan"))
    assert json.dumps(mock.requests) == "[]"
