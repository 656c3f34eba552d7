"""The messages between a worker and its children keep the form that released workers use."""

from __future__ import annotations

import json
from typing import Any

import pytest

from raftq._wire import grants
from raftq.functions.prefork import messages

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


@pytest.mark.parametrize("attempts", [1, 2])
def test_large_job_is_passed_on_with_the_changes_of_the_worker(attempts: int) -> None:
    large = {"job": {"id": 1}, "op": {"attempts": 1, "args": ['\u00e9"jobs":[{'] * grants.LARGE_BYTES}, "started": False}
    response = {"results": [{"jobs": [1]}], "jobs": [{"ok": False}, large], "waited_ms": 5}
    assert grants.decode(json.dumps(response).encode()) == response

    decoded = grants.decode(json.dumps(response, separators=(",", ":"), ensure_ascii=False).encode())
    assert decoded == response
    claimed = decoded["jobs"][1]
    claimed.update(started=True, gpus=["0"])
    claimed["op"]["attempts"] = attempts
    assert json.loads(claimed.encoded()) == claimed


def test_decode_with_later_tag_gives_unknown_message() -> None:
    assert isinstance(messages.decode(["later", 7]), messages.UnknownMessage)


def test_decode_with_surplus_field_raises() -> None:
    with pytest.raises(TypeError):
        messages.decode(["heard", 7, "surplus"])
