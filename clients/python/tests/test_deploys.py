"""`raftq-python deploy` and `raftq-python dev`, and the summaries of errors."""

from __future__ import annotations

import pathlib
import socket
import sysconfig
import threading
from datetime import timedelta

import pytest
from conftest import Run, eventually
from local_cluster import binary

import raftq
from raftq.functions.schedules import sync_in_background, sync_schedules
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
    run: Run, client: raftq.Client, tmp_path: pathlib.Path, caplog: pytest.LogCaptureFixture
) -> None:
    def deploy(module: str, options: str, *flags: str) -> list[str]:
        (tmp_path / f"{module}.py").write_text(MODULE.format(name="deployed", options=options, result=None))
        output, errors = (process := run("-m", "raftq", "deploy", module, "--app", "shop", *flags)).communicate(timeout=60)
        assert process.returncode == 0, errors
        return [" ".join(line.split()) for line in output.splitlines()]

    def schedules() -> list[str]:
        return [schedule["name"] for schedule in client.schedules() if schedule["name"] == "deployed"]

    client.set_limit("other", max=1)
    first = 'cron="@yearly", limits=["deployed:50/s", "deployed:4", "other"]'
    assert deploy("first", first) == ["create schedule deployed", "create limit deployed"]
    assert client.request("GET", "/v1/schedules/deployed")["spec"]["ops"][0]["kind"] == "python:deployed"
    second = 'limits=["deployed:1/s"]'
    assert deploy("second", second, "--prune", "--dry-run") == ["remove schedule deployed", "update limit deployed"]
    assert [change.action for change in client.deploy("shop", limits={"deployed": 2})] == ["obsolete", "update"]
    assert schedules() == ["deployed"]
    with pytest.raises(ValueError, match="it has loaded no functions"):
        client.deploy("shop", prune=True)
    assert [change.action for change in client.deploy("shop", prune=True, force=True)] == ["remove", "remove"]

    client.task("deployed", queue="deployed", cron="@yearly")(lambda: None)
    sync_schedules(client, client.functions.schedules)
    assert schedules() == []
    assert "a deploy has removed its schedule" in caplog.text


def test_worker_creates_schedule_once_its_limit_is_defined(client: raftq.Client, caplog: pytest.LogCaptureFixture) -> None:
    client.task("limited", queue="limited", cron="@yearly", limits=["defined-later"])(lambda: None)
    is_checked = threading.Event()
    syncing = sync_in_background(client, client.functions.schedules, client.worker("limited"), is_checked.set)
    assert is_checked.wait(60)
    assert "defined-later" in caplog.text

    client.set_limit("defined-later", max=1)
    syncing.join(60)

    assert "limited" in [schedule["name"] for schedule in client.schedules()]


def test_deploy_after_a_failed_import_prunes_only_with_force(run: Run, client: raftq.Client, tmp_path: pathlib.Path) -> None:
    client.deploy("partial", limits={"partial": 1})
    (tmp_path / "store").mkdir()
    (tmp_path / "store/__init__.py").write_text("from . import working")
    (tmp_path / "store/working.py").write_text(MODULE.format(name="working", options="", result=None))
    (tmp_path / "store/broken.py").write_text("@missing.task\ndef report(): ...")
    (tmp_path / "empty.py").write_text("import raftq\nclient = raftq.Client()")

    refused = run("-m", "raftq", "deploy", "store", "--app", "partial", "--prune")
    assert "cannot prune partial from partial: store.broken could not be imported" in refused.communicate(timeout=60)[1]
    assert refused.returncode == 2

    output, errors = run("-m", "raftq", "deploy", "empty", "--force", "--app", "partial", "--prune").communicate(timeout=60)
    assert output.split() == ["remove", "limit", "partial"], errors


def test_deploy_with_only_limits_prunes(client: raftq.Client) -> None:
    client.deploy("limited", limits={"former-limit": 1})

    changes = client.deploy("limited", limits={"current-limit": 1}, prune=True)

    assert ("limit", "former-limit", "remove") in changes


def test_deploy_declares_queue_settings(client: raftq.Client, queue: str) -> None:
    with raftq.Client(
        client.servers, queue_settings={queue: {"fair": True, "delete_after_ms": timedelta(days=1)}}
    ) as declaring_client:
        changes = [change for dry_run in (True, False, False) for change in declaring_client.deploy("queues", dry_run=dry_run)]

    assert changes == [("queue", queue, action) for action in ("update", "update", "unchanged")]
    (listed,) = [entry for entry in client.queues() if entry["name"] == queue]
    assert listed["fair"] is True
    assert listed["retention"]["delete_after_ms"] == 86_400_000


def test_fixture_applies_queue_settings() -> None:
    client = raftq.Client("127.0.0.1:1", queue_settings={"mail": {"fair": True}})
    client.task("send", queue="mail")(lambda: None)
    with Node(binary()) as node, node.worker(client):
        assert [queue["name"] for queue in client.queues() if queue.get("fair")] == ["mail"]


def test_defaults_apply_unless_a_function_or_a_call_overrides_them() -> None:
    client = raftq.Client("127.0.0.1:1", defaults={"queue": "shop", "retries": 3, "time_zone": "Asia/Tokyo"})
    plain = client.task("plain")(lambda: None)
    periodic = client.task("periodic", retries=0, cron="@daily")(lambda: None)

    assert plain.options == {"queue": "shop", "retries": 3}
    assert plain.using(retries=1).options == {"queue": "shop", "retries": 1}
    assert periodic.options == {"queue": "shop", "retries": 0, "cron": "@daily", "time_zone": "Asia/Tokyo"}

    with pytest.raises(TypeError, match="the same unique"):
        raftq.Client("127.0.0.1:1", defaults={"unique": "key"})


def test_name_as_keyword_warns_at_the_decorator() -> None:
    with pytest.warns(UserWarning, match="by position") as warned:
        raftq.Client("127.0.0.1:1").task(name="shop.send")
    assert [warning.filename for warning in warned] == [__file__]


def test_deploy_of_two_rates_for_one_limit_is_rejected() -> None:
    client = raftq.Client("127.0.0.1:1")
    for name, rate in (("a", "1/s"), ("b", "2/s")):
        client.task(name, limits=[f"smtp:{rate}"])(lambda: None)
    with pytest.raises(ValueError, match="both 1/s and 2/s"):
        client.deploy("shop")


def test_dev_starts_node_and_worker_and_reloads(run: Run, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTQ_BIN", str(binary()))
    module = tmp_path / "developed.py"
    module.write_text(MODULE.format(name="developed", options='cron="@yearly"', result="first"))
    address = _reserve_address()

    dev = run("-m", "raftq", "dev", "--slots", "1", "developed", "--api", address, "--ready-file", "ready")
    try:
        assert dev.stdout is not None
        assert dev.stdout.readline() == f"The web UI is at http://{address}/\n"

        client = raftq.Client(address)
        report = client.task("developed", queue="developed")(lambda: "")
        assert report.delay().get(60) == "first"
        eventually(lambda: [schedule.get("application") for schedule in client.schedules()] == ["dev"], 60)
        assert (tmp_path / "ready").exists()

        module.write_text(MODULE.format(name="developed", options="", result="the second"))
        eventually(lambda: report.delay().get(60) == "the second", 60)
        eventually(lambda: not client.schedules(), 60)
        assert "pass another with --api" in run("-m", "raftq", "dev", "developed", "--api", address).communicate(timeout=60)[1]
    finally:
        dev.terminate()

    assert dev.wait(60) == 0
    assert not (tmp_path / "ready").exists()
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
