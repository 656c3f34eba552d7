"""The Django backend with the option `OUTBOX`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, suppress
from typing import Any
from unittest import mock

import pytest
from conftest import Postgres, Relay, create_outbox, eventually, relaying
from django.core.exceptions import ImproperlyConfigured
from django.db import connection, transaction
from django.tasks import TaskResultStatus, task_backends
from django.tasks.exceptions import TaskResultDoesNotExist
from django.tasks.signals import task_enqueued
from test_django import finished

import raftq.django
from raftq.django import delay_on_commit, get_client
from raftq.django.backend import RaftqBackend, with_options
from raftq.testing import Node


@pytest.fixture
def own_node(tasks: Any, postgres: Postgres) -> Iterator[Node]:
    """A node of the test's own, to which the backend's client is connected."""
    create_outbox(postgres.url)
    with Node() as node, node.connect(get_client("outbox")):
        yield node
    with connection.cursor() as cursor:
        cursor.execute("DROP TABLE raftq_outbox, raftq_outbox_identity")


def relay(postgres: Postgres, node: Node) -> AbstractContextManager[Relay]:
    return relaying(postgres.url, {"RAFTQ_SERVER": node.address})


def test_result_is_ready_from_the_commit_and_follows_the_job(tasks: Any, postgres: Postgres, own_node: Node) -> None:
    echo = tasks.echo.using(backend="outbox", queue_name="default")
    receiver = mock.Mock()
    task_enqueued.connect(receiver)

    with mock.patch.object(get_client("outbox"), "call", side_effect=OSError):
        with transaction.atomic():
            results = [echo.enqueue("plain\0"), with_options(echo, unique="a").enqueue("unique")]
            with suppress(LookupError), transaction.atomic():
                dropped = echo.enqueue("dropped")
                raise LookupError
            assert receiver.call_count == 0
        assert receiver.call_count == 2
        fetched = [task_backends["outbox"].get_result(result.id) for result in results]
        assert [(result.status, result.args) for result in fetched] == [("READY", ["plain\0"]), ("READY", ["unique"])]
    task_enqueued.disconnect(receiver)

    with relay(postgres, own_node), own_node.worker(get_client("outbox")):
        assert [finished(result).return_value for result in results] == ["plain\0", "unique"]
        with pytest.raises(TaskResultDoesNotExist):
            dropped.refresh()


def test_rejected_call_has_failed_until_a_later_call_of_its_key(tasks: Any, postgres: Postgres, own_node: Node) -> None:
    echo = with_options(tasks.echo.using(backend="outbox", queue_name="default"), unique="a")
    with relay(postgres, own_node), own_node.worker(get_client("outbox")):
        result = finished(with_options(echo, limits=["undefined"]).enqueue(1))
        assert result.status == TaskResultStatus.FAILED
        assert "undefined" in result.errors[0].traceback
        assert finished(echo.enqueue(2)).return_value == 2


def test_task_that_enqueues_its_own_key_continues(tasks: Any, postgres: Postgres, own_node: Node) -> None:
    with relay(postgres, own_node), own_node.worker(get_client("outbox")) as client:
        with_options(tasks.fetch_page, unique="pages").enqueue(1)
        eventually(lambda: client.count(state="succeeded") == 3)


def test_delay_on_commit_inserts_after_the_commit_of_another_database(postgres: Postgres, own_node: Node) -> None:
    remind = get_client("outbox").task("remind")(lambda: None)
    with transaction.atomic(using="audit"):
        delay_on_commit(remind)
        assert postgres.query("SELECT FROM raftq_outbox") == []
    assert postgres.query("SELECT spec->>'kind' FROM raftq_outbox") == [("python:remind",)]


def test_only_inline_mode_works_without_the_table(tasks: Any) -> None:
    echo = tasks.echo.using(backend="outbox", queue_name="default")
    with pytest.raises(raftq.Error, match="start `raftq relay`"):
        echo.enqueue(1)
    with raftq.django.testing():
        assert finished(echo.enqueue(1)).return_value == 1


@pytest.mark.parametrize("options", [{"OUTBOX": True}, {"OUTBOX": "default", "ENQUEUE_ON_COMMIT": False}])
def test_ambiguous_setting_is_improperly_configured(tasks: Any, options: dict[str, Any]) -> None:
    with pytest.raises(ImproperlyConfigured, match="OUTBOX"):
        RaftqBackend("other", {"OPTIONS": options})
