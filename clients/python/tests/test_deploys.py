"""`raftq-python deploy` and `raftq-python dev`, and the summaries of errors."""

from __future__ import annotations

import pathlib
import socket
import sysconfig

import pytest
from conftest import Run, eventually
from local_cluster import binary

import raftq
from raftq.functions.schedules import sync_schedules
from raftq.testing import Node
from raftq.testing.node import _reserve_address
from raftq.worker.error_text import SUMMARY_BYTES_MAX, summary_of

MODULE = """
import raftq
client = raftq.Client()

@client.task("{name}", queue="{name}", {options})
def report():
    return {result!r}
"""


def test_deploy_changes_limits_and_prunes_and_old_worker_does_not_undo_it(
    run: Run, client: raftq.Client, tmp_path: pathlib.Path
) -> None:
    def deploy(module: str, options: str, *flags: str) -> list[str]:
        (tmp_path / f"{module}.py").write_text(MODULE.format(name="deployed", options=options, result=None))
        output, errors = (process := run("-m", "raftq", "deploy", module, "--app", "shop", *flags)).communicate(timeout=60)
        assert process.returncode == 0, errors
        return [" ".join(line.split()) for line in output.splitlines()]

    def schedules() -> list[str]:
        return [schedule["name"] for schedule in client.schedules() if schedule["name"] == "deployed"]

    first = 'cron="@yearly", limits=["deployed:50/s", "deployed:4", "other"]'
    assert deploy("first", first) == ["create schedule deployed", "create limit deployed"]
    assert client.request("GET", "/v1/schedules/deployed")["spec"]["ops"][0]["kind"] == "python:deployed"
    second = 'limits=["deployed:1/s"]'
    assert deploy("second", second, "--prune", "--dry-run") == ["remove schedule deployed", "update limit deployed"]
    assert [change.action for change in client.deploy("shop", limits={"deployed": 2})] == ["obsolete", "update"]
    assert schedules() == ["deployed"]
    assert [change.action for change in client.deploy("shop", prune=True)] == ["remove", "remove"]

    client.task("deployed", queue="deployed", cron="@yearly")(lambda: None)
    sync_schedules(client, client.functions.schedules, lambda _: True)
    assert schedules() == []


def test_deploy_of_two_rates_for_one_limit_is_rejected() -> None:
    client = raftq.Client("127.0.0.1:1")
    for name, rate in (("a", "1/s"), ("b", "2/s")):
        client.task(name, limits=[f"smtp:{rate}"])(lambda: None)
    with pytest.raises(ValueError, match="both 1/s and 2/s"):
        client.deploy("shop")


def test_dev_starts_node_and_worker_and_reloads(run: Run, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTQ_BIN", str(binary()))
    module = tmp_path / "developed.py"
    module.write_text(MODULE.format(name="developed", options="", result="first"))
    address = _reserve_address()
    dev = run("-m", "raftq", "dev", "developed", "--api", address, "--slots", "1")
    try:
        assert dev.stdout is not None
        assert dev.stdout.readline() == f"The web UI is at http://{address}/\n"
        client = raftq.Client(address)
        report = client.task("developed", queue="developed")(lambda: "")
        assert report.delay().get(60) == "first"
        module.write_text(MODULE.format(name="developed", options="", result="the second"))
        eventually(lambda: report.delay().get(60) == "the second", 60)
        assert "pass another with --api" in run("-m", "raftq", "dev", "developed", "--api", address).communicate(timeout=60)[1]
    finally:
        dev.terminate()
    assert dev.wait(60) == 0
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", int(address.rpartition(":")[2])))


def test_fixture_finds_binary_of_environment_outside_path(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "raftq").symlink_to(binary())
    monkeypatch.delenv("RAFTQ_BIN", raising=False)
    monkeypatch.setenv("PATH", "/nonexistent")
    monkeypatch.setattr(sysconfig, "get_path", {"scripts": str(tmp_path)}.get)
    with Node() as node, node.client() as client:
        assert client.count() == 0


def chained(error: Exception, *causes: Exception) -> Exception:
    error.__cause__ = chained(*causes) if causes else None
    return error


class ExceptionGroup(Exception):  # noqa: A001, RUF100  Python 3.9 has no such class.
    def __init__(self, *exceptions: Exception) -> None:
        self.exceptions = exceptions


@pytest.mark.parametrize(
    ("error", "summary"),
    [
        (ValueError("no such table\n\n  (Background: see the manual)"), "ValueError: no such table (Background: see the manual)"),
        (KeyError(), "KeyError"),
        (
            chained(RuntimeError("cannot send"), ValueError("a"), OSError("down")),
            "RuntimeError: cannot send (caused by OSError: down)",
        ),
        (chained(RuntimeError("the host is down"), OSError("down")), "RuntimeError: the host is down"),
        (ExceptionGroup(OSError("a"), ExceptionGroup(ValueError("b"))), "OSError: a; ValueError: b"),
        (raftq.Fail("smtp", "mailbox not found"), "smtp: mailbox not found"),
    ],
)
def test_summary_names_the_real_exception(error: Exception, summary: str) -> None:
    assert summary_of(error) == summary


def test_summary_of_long_message_keeps_its_cause() -> None:
    summary = summary_of(chained(ValueError("é" * 5000), OSError("down")))
    assert summary.endswith("é (caused by OSError: down)")
    assert len(summary.encode()) <= SUMMARY_BYTES_MAX
