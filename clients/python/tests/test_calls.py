"""Retries, redirects, and the errors that callers receive."""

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


def test_write_is_repeated_under_its_key_until_it_is_answered(mock: Mock) -> None:
    mock.answers = [
        None,
        refusal("no_leader"),
        refusal("outcome_unknown", 504),
        refusal("internal", 500),
        refusal("busy", 429),
        SUBMITTED,
    ]
    assert raftq.Client(mock.address).submit(body="x").id == 7
    first = mock.requests[0]
    assert first.key
    assert [(one.key, one.body) for one in mock.requests] == [(first.key, first.body)] * 6


def test_each_write_has_a_key_of_its_own(mock: Mock) -> None:
    mock.otherwise = lambda _: SUBMITTED
    client = raftq.Client(mock.address)
    for _ in range(3):
        client.submit(body="x")
    assert len({request.key for request in mock.requests}) == 3
    assert mock.connections == 1


def test_redirect_is_followed_and_remembered(mock: Mock) -> None:
    with Mock() as follower:
        follower.otherwise = lambda _: redirect(mock.address)
        mock.otherwise = lambda _: SUBMITTED
        client = raftq.Client(follower.address)
        client.submit(body="x")
        client.submit(body="y")
        assert (len(follower.requests), len(mock.requests)) == (1, 2)
        assert follower.requests[0].key == mock.requests[0].key


def test_leader_out_of_reach_is_asked_through_the_node_that_named_it(mock: Mock) -> None:
    with Mock() as gone:
        leader = gone.address
    mock.otherwise = lambda request: SUBMITTED if request.headers.get("raftq-forward") == "1" else redirect(leader)
    client = raftq.Client(mock.address, token="secret")
    assert [client.submit(body="x").id for _ in range(2)] == [7, 7]
    forwards = [request.headers.get("raftq-forward") for request in mock.requests]
    assert forwards == ["0", "0", "1", "0", "1"]


def test_nodes_that_redirect_to_each_other_do_not_make_a_busy_loop(mock: Mock) -> None:
    with Mock() as other:
        mock.otherwise = lambda _: redirect(other.address)
        other.otherwise = lambda _: redirect(mock.address)
        with pytest.raises(raftq.Error):
            raftq.Client(mock.address, timeout=0.5).submit(body="x")
        assert len(mock.requests) + len(other.requests) < 100


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (None, raftq.OutcomeUnknown),
        (refusal("outcome_unknown", 504), raftq.OutcomeUnknown),
        (refusal("no_leader", problem="no majority"), raftq.NoLeader),
        (refusal("busy", 429), raftq.Busy),
    ],
)
def test_deadline_tells_what_is_known_of_a_write(mock: Mock, answer: Any, expected: type[raftq.ApiError]) -> None:
    mock.otherwise = lambda _: answer
    with pytest.raises(expected):
        raftq.Client(mock.address, timeout=0.3).submit(body="x")


def test_deadline_of_a_read_is_a_timeout(mock: Mock) -> None:
    mock.otherwise = lambda _: None
    with pytest.raises(raftq.Timeout):
        raftq.Client(mock.address, timeout=0.3).queues()


def test_unreachable_cluster_is_told_before_the_deadline() -> None:
    with Mock() as gone:
        address = gone.address
    with pytest.raises(raftq.Unreachable):
        raftq.Client(address, timeout=60).submit(body="x")


def test_refusal_is_raised_once_with_its_details(mock: Mock) -> None:
    mock.otherwise = lambda _: refusal("drained", since=17)
    with pytest.raises(raftq.Drained) as raised:
        raftq.Client(mock.address).submit(body="x")
    assert raised.value.details == {"since": 17}
    assert len(mock.requests) == 1


def test_code_of_a_later_version_is_an_api_error(mock: Mock) -> None:
    mock.otherwise = lambda _: refusal("tired", 418)
    with pytest.raises(raftq.ApiError) as raised:
        raftq.Client(mock.address).submit(body="x")
    assert raised.value.code == "tired"


def test_every_documented_code_has_an_exception() -> None:
    page = (pathlib.Path(__file__).parents[3] / "docs/reference/errors.md").read_text()
    table = page.split("| Code | Status |")[1].split("\n\n")[0]
    codes = set(re.findall(r"^\| `(\w+)` \|", table, re.MULTILINE))
    assert len(codes) > 20
    assert codes == set(raftq.ApiError.by_code)


def test_answer_of_another_server_is_no_refusal(mock: Mock) -> None:
    mock.otherwise = lambda _: (404, {"detail": "Not Found"})
    with pytest.raises(raftq.BadAnswer):
        raftq.Client(mock.address).queues()


def test_connection_that_was_closed_while_idle_costs_no_pause(mock: Mock) -> None:
    mock.answers = [SUBMITTED, None, SUBMITTED]
    client = raftq.Client(mock.address)
    client.submit(body="x")
    client.submit(body="y")
    assert mock.requests[1].key == mock.requests[2].key


def test_write_that_a_dying_node_may_have_taken_is_unknown(mock: Mock) -> None:
    mock.answers = [SUBMITTED, None]
    mock.otherwise = lambda _: refusal("no_leader")
    client = raftq.Client(mock.address, timeout=0.3)
    client.submit(body="x")
    with pytest.raises(raftq.OutcomeUnknown):
        client.submit(body="y")


@pytest.mark.parametrize(
    ("refused", "expected"),
    [
        (refusal("no_space", 507), raftq.OutcomeUnknown),
        (refusal("unauthorized", 401), raftq.OutcomeUnknown),
        (refusal("forbidden", 403), raftq.OutcomeUnknown),
        (refusal("invalid", 400), raftq.OutcomeUnknown),
        (refusal("key_expired", 409), raftq.OutcomeUnknown),
        ((404, {"detail": "Not Found"}), raftq.OutcomeUnknown),
        (refusal("conflict", 409), raftq.Conflict),
        (refusal("drained"), raftq.Drained),
    ],
)
def test_refusal_by_a_node_does_not_settle_a_write_that_was_sent_before(
    mock: Mock, refused: tuple[int, Any], expected: type[raftq.ApiError]
) -> None:
    mock.answers = [None, refused]
    with pytest.raises(expected):
        raftq.Client(mock.address).submit(body="x")
    assert len(mock.requests) == 2


def test_write_whose_answer_a_load_balancer_lost_is_repeated(mock: Mock) -> None:
    mock.answers = [(502, {"detail": "bad gateway"}), SUBMITTED]
    assert raftq.Client(mock.address).submit(body="x").id == 7
    assert mock.requests[0].key == mock.requests[1].key


def test_read_after_bad_gateway_is_retried(mock: Mock) -> None:
    mock.answers = [(502, {"detail": "bad gateway"}), (200, {"queues": []})]
    assert raftq.Client(mock.address).queues() == []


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
        assert (len(corrupt.requests), len(mock.requests)) == (2, 1)


def test_end_of_a_token_is_believed_only_if_all_nodes_say_it(mock: Mock) -> None:
    with Mock() as wrong:
        wrong.otherwise = lambda _: refusal("unauthorized", 401, reason="expired")
        mock.answers = [SUBMITTED]
        client = raftq.Client([wrong.address, mock.address])
        assert client.submit(body="x").id == 7
        mock.otherwise = wrong.otherwise
        with pytest.raises(raftq.Unauthorized):
            client.submit(body="x")


def test_atomic_batch_raises_the_refusal_that_is_at_fault(mock: Mock) -> None:
    refused = [
        {"ok": False, "error": {"code": code, "message": code, "details": {}}} for code in ("aborted", "invalid", "aborted")
    ]
    mock.otherwise = lambda _: (200, {"results": refused})
    with pytest.raises(raftq.Invalid):
        raftq.Client(mock.address).submit_all([{"body": "x"}] * 3)


@pytest.mark.parametrize("servers", ["", "node1", "node1:x", ":7401", "me@node1:7401", "node1:0", "node 1:7401"])
def test_wrong_server_address_is_refused(servers: str) -> None:
    with pytest.raises(ValueError, match="server"):
        raftq.Client(servers)


def test_user_that_would_add_a_header_is_refused(mock: Mock) -> None:
    with pytest.raises(ValueError, match="header"):
        raftq.Client(mock.address, user="me\r\nraftq-forward: 1").queues()


def test_value_that_is_no_json_is_refused_before_it_is_sent(mock: Mock) -> None:
    with pytest.raises(ValueError, match="JSON"):
        raftq.Client(mock.address).submit(kind="x", args=float("nan"))
    assert json.dumps(mock.requests) == "[]"
