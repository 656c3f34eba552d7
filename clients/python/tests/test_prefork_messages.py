"""The messages between a worker and its children keep the form that released workers use."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from typing import Any

import pytest

from raftq._wire import grants
from raftq._wire.request import to_json
from raftq.functions.prefork import messages
from raftq.functions.prefork.channel import Channel

RELEASED_FORMS = [
    (messages.Configure([], "n1:7401", "c"), ["configure", [], "n1:7401", "c"]),
    (messages.RunTask({}), ["run", {}]),
    (messages.RequestStop(7, "timeout"), ["cancel", 7, "timeout"]),
    (messages.Interrupt(7, "lost"), ["stop", 7, "lost"]),
    (messages.RejectWait(7), ["refuse", 7]),
    (messages.AnnounceFailure({}, reason="time", details="slow", is_final=True), ["announce", {}, "time", "slow", True]),
    (messages.ShutDown(), ["shutdown"]),
    (messages.Ready({}), ["ready", {}]),
    (messages.LoadFailed("no module"), ["wrong", "no module"]),
    (messages.TaskUpdate(7, field="progress", encoded_value="1"), ["news", 7, "progress", "1"]),
    (messages.RecordSteps(7, "{}"), ["record", 7, "{}"]),
    (messages.WatchedCauses(7, ["canceled", "timeout"]), ["looks", 7, "canceled", "timeout"]),
    (messages.RestartTimeLimit(7), ["restart", 7]),
    (messages.InterruptReceived(7), ["heard", 7]),
    (messages.FailureHooksStarted(7), ["failed", 7]),
    (messages.WaitStarted(7), ["waits", 7]),
    (messages.AwaitedJobs(7, []), ["awaits", 7]),
    (messages.WaitEnded(7), ["goes on", 7]),
    (messages.TaskFinished(item="{}", traceback="", has_leftovers=False), ["done", "{}", "", False]),
    (messages.FailureAnnounced(), ["announced"]),
    (messages.ShutdownFinished(), ["closed"]),
    (messages.Fork(), ["fork"]),
    (messages.CheckExit(12), ["has exited", 12]),
    (messages.Reap(12), ["reap", 12]),
    (messages.Ping(), ["ping"]),
    (messages.PreloaderResult(12), ["ok", 12]),
    (messages.PreloaderError("no memory"), ["error", "no memory"]),
    (messages.Reply(7, {"ok": True}), [7, {"ok": True}]),
]


@pytest.mark.parametrize(("message", "array"), RELEASED_FORMS, ids=lambda value: type(value).__name__)
def test_message_has_its_released_form(message: messages.Message, array: list[Any]) -> None:
    assert list(messages.encode(message)) == array
    assert repr(messages.decode(array)) == repr(message)


PADDING = "\u00e9" * grants.LARGE_BYTES
OUTCOME = messages.TaskFinished('{"result":"\\"\u00e9\\n"}', traceback="a\tb\n", has_leftovers=True)


@pytest.fixture
def ends() -> Iterator[tuple[socket.socket, socket.socket]]:
    near, far = socket.socketpair()
    with near, far:
        near.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 8 * grants.LARGE_BYTES)
        yield near, far


def grant_of(args: Any) -> dict[str, Any]:
    return {"job": {"id": 1}, "op": {"kind": "python", "args": args, "attempts": 1, "timeout_ms": 5}, "lease": 7}


def call_with(value: Any, **fields: Any) -> dict[str, Any]:
    return {"function": "echo", "args": [PADDING, value], **fields}


@pytest.mark.parametrize(
    ("args", "is_parsed"),
    [
        (call_with([{"attempts": 1}, {"id": 1, "attempts": 2}]), False),
        (call_with(["{", "}}", '"{', "\\", '\\"{', "", ',"attempts":1},"lease":7}]}']), False),
        (call_with(grant_of({})), True),
        (call_with(["}", "\\", '"}}', "}", grant_of("}}}")]), True),
        (call_with({"a": {}, "lease": 1}), True),
        (call_with(1, timeout_s=3), True),
        ([PADDING], True),
    ],
)
def test_large_job_is_passed_on_whole_with_the_changes_of_the_worker(
    ends: tuple[socket.socket, socket.socket], args: Any, is_parsed: bool
) -> None:
    others = [{"ok": False, "job": {"id": 2}}, grant_of(1)]
    response = {"results": [{"jobs": [1]}], "jobs": [others[0], grant_of(args), others[1], grant_of(args)], "waited_ms": 5}
    assert grants.decode(json.dumps(response).encode()) == response

    decoded = grants.decode(to_json(response))
    supervised = grant_of(args if is_parsed else {"function": "echo"})
    assert decoded == {**response, "jobs": [others[0], supervised, others[1], supervised]}

    claimed, expected = decoded["jobs"][1], grant_of(args)
    for grant in (claimed, expected):
        grant.update(started=True, gpus=["0"])
        grant["op"]["attempts"] += 1
    worker, child = map(Channel, ends)
    worker.send(messages.RunTask(claimed))
    assert child.receive() == messages.RunTask(expected)
    worker.send(messages.AnnounceFailure(claimed, "time", "slow", is_final=True))
    assert child.receive() == messages.AnnounceFailure(expected, "time", "slow", is_final=True)


def test_outcome_is_one_array_unless_the_worker_allows_more(ends: tuple[socket.socket, socket.socket]) -> None:
    Channel(ends[0]).send(OUTCOME)
    assert json.loads(ends[1].recv(1000)) == ["done", *OUTCOME]


@pytest.mark.parametrize("outcome", [OUTCOME, OUTCOME._replace(item=""), OUTCOME._replace(item="{\n}")])
def test_verbatim_outcome_arrives_equal(ends: tuple[socket.socket, socket.socket], outcome: messages.TaskFinished) -> None:
    child, worker = map(Channel, ends)
    child.sends_verbatim = True
    child.send(outcome)
    assert worker.receive() == outcome


def test_decode_with_later_tag_gives_unknown_message() -> None:
    assert isinstance(messages.decode(["later", 7]), messages.UnknownMessage)


def test_decode_with_surplus_field_raises() -> None:
    with pytest.raises(TypeError):
        messages.decode(["heard", 7, "surplus"])
