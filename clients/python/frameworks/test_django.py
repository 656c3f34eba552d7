"""A Django project that uses only `django.tasks`. This process plays the web server."""

from __future__ import annotations

import asyncio
import dataclasses
import os
import subprocess
import sys
import unittest
import uuid
from contextlib import AbstractContextManager, suppress
from datetime import timedelta
from importlib import import_module
from typing import Any
from unittest import mock

import django
import pytest
from conftest import HERE, Postgres, eventually, running
from django.core.exceptions import ImproperlyConfigured
from django.core.management import CommandError, call_command
from django.db import connections, transaction
from django.tasks import TaskResultStatus, default_task_backend
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
from django.test import TestCase
from django.utils import timezone

import raftq
from raftq.django import delay_on_commit, get_client
from raftq.django.backend import RaftqBackend, with_options
from raftq.testing import Node

MANAGE = str(HERE / "shop/manage.py")


def worker(*options: str) -> AbstractContextManager[subprocess.Popen[bytes]]:
    """Starts the worker outside the project's directory, as a service manager might."""
    return running(MANAGE, "raftq_worker", "--slots", "1", *options, env={**os.environ, "PGAPPNAME": "worker"})


def finished(result: Any) -> Any:
    eventually(lambda: result.refresh() or result.is_finished)
    return result


def job_of(result: Any) -> raftq.Job:
    (job,) = get_client().jobs(unique=f"django:{result.id}")
    return job.refresh()


def exists(result: Any) -> bool:
    with suppress(TaskResultDoesNotExist):
        return bool(default_task_backend.get_result(result.id))
    return False


@pytest.mark.parametrize("mode", [[], ["--threads"]], ids=["processes", "threads"])
def test_tasks_after_all_connections_are_closed_recover_without_restart(tasks: Any, postgres: Postgres, mode: list[str]) -> None:
    order = tasks.Order.objects.create(item="tea").pk
    readers = [tasks.read, tasks.read_async, tasks.read_in_own_loop]

    with worker(*mode) as process:
        before = [finished(task.enqueue(order)).return_value for task in readers]
        assert postgres.close_all_connections() >= 2
        connections.close_all()

        # Like a request, the first job discovers that the persistent connection is dead.
        assert finished(tasks.read.enqueue(order)).errors[0].exception_class is django.db.OperationalError
        after = [finished(task.enqueue(order)).return_value for task in readers * 2]
        eventually(lambda: postgres.connections("worker") == 1)

    assert before[0][0] == "tea"
    assert before + after == [before[0]] * 9
    assert process.returncode == 0


def test_pooled_connection_is_reused_and_replaced_after_it_is_closed(tasks: Any, postgres: Postgres) -> None:
    """The pool has one connection, so a job that kept the connection would block the next job."""
    queries = [tasks.pooled_connection, tasks.pooled_connection_async] * 2

    with worker():
        (before,) = {finished(task.enqueue()).return_value for task in queries}
        postgres.close_all_connections()
        connections.close_all()
        (after,) = {finished(task.enqueue()).return_value for task in queries}

    assert before != after
    eventually(lambda: postgres.connections("pool") == 0)


def test_worker_after_misbehaving_tasks_runs_task_of_another_backend(tasks: Any) -> None:
    value = {"text": "\0\U0001f600", "number": 2**70}
    with worker("--preload"):
        behaviors = ("exit", "binary message", "huge result", "surrogate", "crash")
        failures = [finished(tasks.misbehave.enqueue(behavior)) for behavior in behaviors]
        failures.append(finished(with_options(tasks.misbehave, timeout_s=0.5).enqueue("hang")))
        assert finished(tasks.echo.using(backend="default", queue_name="default").enqueue(value)).return_value == value
        workers = get_client().request("GET", "/v1/workers")["workers"]

    assert [(result.status, len(result.errors)) for result in failures] == [(TaskResultStatus.FAILED, 1)] * 6
    classes = [SystemExit, ValueError, TypeError, TypeError, raftq.JobFailed, raftq.JobFailed]
    assert [result.errors[0].exception_class for result in failures] == classes
    assert failures[0].errors[0].traceback.endswith("SystemExit: 3\n")
    assert [tasks.Event.objects.get(task_id=result.id).status for result in failures] == ["FAILED"] * 6

    served = {queue for entry in workers for queue in entry.get("metadata", {}).get("queues", ())}
    assert served == {"default", "idle", "urgent"}


def test_worker_reports_results_and_errors_through_djangos_api(tasks: Any) -> None:
    greet = import_module("orders.urls").greet
    with worker():
        greeting = finished(asyncio.run(greet.using(queue_name="urgent").aenqueue(name="ann")))
        reserved = finished(tasks.reserve.using(run_after=timezone.now()).enqueue(failures=0))
        failed = finished(tasks.reserve.enqueue(failures=1))
        unstorable = finished(tasks.return_a_set.enqueue())

    fetched = asyncio.run(greet.aget_result(greeting.id))
    assert fetched.return_value == "hello, ann"
    assert fetched.kwargs == {"name": "ann"}
    assert fetched.task.queue_name == "urgent"
    assert fetched.enqueued_at <= fetched.started_at <= fetched.last_attempted_at <= fetched.finished_at
    assert fetched.attempts == 1
    assert fetched.errors == []

    assert reserved.return_value == [reserved.id, 1]

    assert failed.status == TaskResultStatus.FAILED
    assert failed.errors[0].exception_class == tasks.OutOfStock
    assert "OutOfStock: attempt 1" in failed.errors[0].traceback
    assert failed.finished_at is not None

    assert unstorable.errors[0].exception_class is TypeError
    assert [tasks.Event.objects.get(task_id=result.id).status for result in (reserved, failed)] == ["SUCCESSFUL", "FAILED"]


def test_graceful_stop_during_a_task_adds_no_error(tasks: Any) -> None:
    result = tasks.hang_once.enqueue()
    with worker("--grace", "0"):
        # A claimed job is already running, but its release uses an attempt only once the function has started.
        eventually(tasks.Event.objects.filter(task_id=result.id).exists)
    with worker():
        assert finished(result).status == TaskResultStatus.SUCCESSFUL
        assert result.errors == []


def test_worker_logs_the_exception_of_a_failed_task(tasks: Any, capfd: pytest.CaptureFixture[str]) -> None:
    with worker():
        result = finished(tasks.reserve.enqueue(failures=1))
    log = capfd.readouterr().err
    assert log.count(f"result {result.id}) failed") == 1
    assert "OutOfStock: attempt 1" in log


def test_backend_with_retries_counts_attempts_and_finishes_once(tasks: Any) -> None:
    reserve = tasks.reserve.using(backend="retrying")
    with transaction.atomic():
        recovered = reserve.enqueue(failures=1)
        failed = reserve.enqueue(failures=2)
        assert exists(recovered)

    with worker("--backend", "retrying", "--threads"):
        assert finished(recovered).return_value == [recovered.id, 2]
        assert finished(failed).status == TaskResultStatus.FAILED
        assert failed.attempts == 2
        assert len(failed.errors) == 2

    assert [tasks.Event.objects.get(task_id=result.id).status for result in (recovered, failed)] == ["SUCCESSFUL", "FAILED"]


def test_enqueue_in_transaction_submits_only_after_every_commit(tasks: Any) -> None:
    read = tasks.read.using(queue_name="idle")
    with transaction.atomic():
        with transaction.atomic(using="audit"):
            committed = read.enqueue(1)
        assert not exists(committed)

        with suppress(ZeroDivisionError), transaction.atomic():
            savepoint = read.enqueue(2)
            raise ZeroDivisionError
        with suppress(ZeroDivisionError), transaction.atomic(using="audit"):
            other_database = read.enqueue(3)
            raise ZeroDivisionError

        with pytest.raises(TypeError, match="JSON"):
            read.enqueue(float("nan"))

    assert [exists(result) for result in (committed, savepoint, other_database)] == [True, False, False]
    job_of(committed).delete()


def test_enqueue_that_the_cluster_would_reject_raises_before_the_commit(tasks: Any) -> None:
    with transaction.atomic():
        with pytest.raises(raftq.TooLarge):
            tasks.read.enqueue("x" * 1_100_000)
        with pytest.raises(UnicodeEncodeError):
            tasks.read.enqueue("\ud800")
        with pytest.raises(InvalidTask, match="invalid queue name"):
            tasks.read.using(backend="retrying", queue_name="billing:high")
        assert connections["default"].run_on_commit == []


def test_rejection_after_the_commit_is_raised_after_the_other_tasks_and_callbacks(tasks: Any, caplog: Any) -> None:
    read = tasks.read.using(queue_name="idle")
    results, callbacks = [], []

    @transaction.atomic
    def check_out() -> None:
        results.extend([with_options(read, retries=-1).enqueue(1), with_options(read, lease_ms=1).enqueue(2), read.enqueue(3)])
        with suppress(ZeroDivisionError), transaction.atomic():
            raise ZeroDivisionError
        transaction.on_commit(lambda: callbacks.append("called"))

    with pytest.raises(raftq.Invalid, match="retries"):
        check_out()
    assert [exists(result) for result in results] == [False, False, True]
    assert callbacks == ["called"]
    (logged,) = caplog.messages
    assert "lease_ms" in logged
    job_of(results[2]).delete()


def test_commit_with_200_tasks_sends_one_request(tasks: Any) -> None:
    client = get_client()
    read = tasks.read.using(run_after=timezone.now() + timedelta(days=1))
    results = []

    with mock.patch.object(client, "call", wraps=client.call) as call, transaction.atomic():
        for number in range(100):
            results += [read.enqueue(number), with_options(read, unique=f"together-{number}").enqueue(number)]
            transaction.on_commit(lambda: None)

    assert call.call_count == 1
    assert all(result.enqueued_at for result in results)
    assert job_of(results[-1]).id - job_of(results[0]).id == 199


def test_commit_with_function_calls_keeps_their_options(tasks: Any) -> None:
    client = get_client()
    echo = client.task("together", queue="together")(lambda value: value)

    with transaction.atomic():
        for value in (1, 2):
            delay_on_commit(echo.using(unique="debounced", debounce_ms=60_000), value)
            delay_on_commit(echo.using(unique_call=True), 3)
        for _ in range(2):
            delay_on_commit(echo.using(idempotency_key="together"), 4)

    assert [job.refresh().fields["ops"][0]["args"]["args"] for job in client.jobs(queue="together")] == [[2], [3], [4]]


def test_commit_in_an_outage_waits_once_and_reports_every_task(tasks: Any, caplog: Any) -> None:
    enqueue = transaction.atomic(lambda: [tasks.read.enqueue(number) for number in range(6)])
    outage = mock.patch.object(get_client(), "call", side_effect=raftq.Unreachable("no node"))
    with outage as call, mock.patch("raftq.django._batch.JOBS_MAX", 2), pytest.raises(raftq.Unreachable):
        enqueue()
    assert call.call_count == 1
    assert len(caplog.messages) == 5


def test_commit_with_failing_callback_submits_the_other_tasks(tasks: Any) -> None:
    read = tasks.read.using(run_after=timezone.now() + timedelta(days=1))
    results = []

    @transaction.atomic
    def check_out() -> None:
        transaction.on_commit(read.enqueue(1).refresh)
        results.extend(read.enqueue(number) for number in (1, 2))
        transaction.on_commit([].pop)

    with pytest.raises(IndexError):
        check_out()
    assert all(map(exists, results))


def test_call_in_a_transaction_is_fixed_before_the_commit(tasks: Any) -> None:
    client = get_client()
    invoice = client.task("invoice", queue="idle")(lambda lines: None)
    current = {"tenant": "default"}
    hooks = [lambda spec: spec.update(groups=["fixed"], meta={"context": current})]

    with mock.patch.object(vars(client)["_hooks"], "_hooks", hooks), transaction.atomic():
        for name in ("acme", "globex"):
            current["tenant"] = name
            tasks.read.using(run_after=timezone.now() + timedelta(days=1)).enqueue(1)
            delay_on_commit(invoice.using(delay_ms=86_400_000), [])
        current["tenant"] = "default"

    tenants = [job.refresh().fields["meta"]["context"]["tenant"] for job in client.jobs(group="fixed")]
    assert tenants == ["acme", "acme", "globex", "globex"]


def test_options_of_task_and_call_override_those_of_the_backend(tasks: Any) -> None:
    insist = with_options(tasks.insist, tenant="ann", unique="order-1").using(backend="retrying", queue_name="default")
    first = insist.enqueue(failures=2)
    duplicate = insist.enqueue(failures=0)
    assert job_of(first).fields["tenant"] == "ann"
    assert duplicate.id == first.id

    with worker("--backend", "retrying", "--threads"):
        assert finished(first).return_value == 3
        assert finished(insist.enqueue(failures=0)).return_value == 1, "a finished job no longer holds the key"

    with pytest.raises(ValueError, match="unknown option 'retry'"):
        with_options(retry=1)
    with pytest.raises(TypeError, match="above @task"):
        with_options(retries=1)(print)


def test_keywords_of_the_task_decorator_are_job_options(tasks: Any) -> None:
    # Django 6.1 passes the decorator's other keywords on like this.
    fields = {field.name: getattr(tasks.read, field.name) for field in dataclasses.fields(django.tasks.Task)}

    assert default_task_backend.task_class(**fields, retries=3).using(priority=1).job_options == {"retries": 3}
    with pytest.raises(ValueError, match="unknown option 'retry'"):
        default_task_backend.task_class(**fields, retry=3)


def test_result_with_number_keys_has_their_text(tasks: Any) -> None:
    with raftq.django.testing():
        result = tasks.count_by_year.enqueue()
        result.refresh()
    assert result.return_value == {"2026": 3}


def test_task_with_an_unknown_argument_is_left_to_other_workers(tasks: Any) -> None:
    with pytest.raises(TypeError, match="unexpected keyword argument 'urgent'"):
        tasks.reserve.enqueue(failures=0, urgent=True)

    call = {"function": "orders.tasks.reserve", "kwargs": {"failures": 0, "urgent": True}}
    with Node() as node, node.worker(get_client()) as client:
        job = client.submit(kind="python:orders.tasks.reserve", args=call)
        eventually(lambda: any("waiting for another worker" in line["text"] for line in job.log()))


def test_unique_task_after_a_failure_runs_again(tasks: Any) -> None:
    reserve = with_options(tasks.reserve, unique="after-failure")

    with worker("--threads"):
        assert finished(reserve.enqueue(failures=1)).status == TaskResultStatus.FAILED
        assert finished(with_options(reserve, on_conflict="keep").enqueue(failures=0)).status == TaskResultStatus.FAILED
        with transaction.atomic():
            result, _ = [reserve.enqueue(failures=0) for _ in range(2)]
        assert finished(result).status == TaskResultStatus.SUCCESSFUL

    assert get_client().count(unique=f"django:{result.id}") == 2


def test_periodic_task_is_deployed_and_runs_in_the_fixture(tasks: Any) -> None:
    client = get_client()
    changes = client.deploy("shop", dry_run=True)
    assert [change.name for change in changes] == ["orders.tasks.audit", "orders.tasks.restock", "audit"]
    with Node() as node, node.worker(client):
        node.advance(timedelta(days=1))
        job = client.job(1).wait(60)
        assert job.result == "job-1"
        assert job.fields["ops"][0]["priority"] == -5
        result = finished(tasks.audit.using(queue_name="urgent").enqueue())
        assert result.return_value == result.id

    with pytest.raises(TypeError, match="for one call"):
        with_options(tasks.audit, cron="@daily")
    with pytest.raises(TypeError, match="missing a required argument"):
        with_options(cron="@daily")(tasks.read)


def test_handler_of_a_task_and_of_a_periodic_task_learns_of_the_failure(tasks: Any) -> None:
    with Node() as node, node.worker(get_client()) as client:
        failed = [job_of(tasks.ship.enqueue(7)).id, client.run_schedule("orders.tasks.restock").id]
        eventually(lambda: client.count(name="orders.tasks.apologize") == 2)
        results = [job.wait(60).result for job in client.jobs(name="orders.tasks.apologize")]
    assert sorted(results, reverse=True) == [[order, job, "orders.tasks.OutOfStock"] for order, job in zip((7, 0), failed)]

    with pytest.raises(TypeError, match="cannot take the arguments"):
        with_options(tasks.echo, on_failure_job=tasks.apologize)


def test_fetched_result_equals_the_enqueued_result(tasks: Any) -> None:
    result = with_options(tasks.read, retries=1).using(queue_name="idle").enqueue(1)
    assert default_task_backend.get_result(result.id) == result
    job_of(result).delete()


def test_test_switch_runs_both_apis_inside_a_test_case(tasks: Any) -> None:
    client = get_client()
    divide = client.task("divide")(lambda number: 1 / number)
    stored = client.count()

    class Case(TestCase):
        def runTest(self) -> None:  # noqa: N802
            with raftq.django.testing() as jobs:
                order = tasks.Order.objects.create(item="tea").pk
                assert finished(tasks.read.enqueue(order)).return_value[0] == "tea"
                assert finished(tasks.insist.enqueue(failures=2)).return_value == 3
                failed = finished(with_options(tasks.reserve, retries=0).enqueue(failures=2))
                assert failed.errors[0].exception_class == tasks.OutOfStock
                assert tasks.Event.objects.get(task_id=failed.id).status == "FAILED"
                delay_on_commit(divide, 2)
                assert jobs[-1].result == 0.5

            with raftq.django.testing(propagate=True):
                with pytest.raises(tasks.OutOfStock, match="attempt 1"):
                    with_options(tasks.insist, retries=0).enqueue(failures=3)
                with pytest.raises(ZeroDivisionError):
                    divide.delay(0)

            with raftq.django.testing(run=False):
                assert tasks.read.get_result(tasks.read.enqueue(1).id).status == TaskResultStatus.READY

    outcome = unittest.TestSuite([Case()]).run(unittest.TestResult())
    assert outcome.testsRun == 1
    assert outcome.errors == []
    assert outcome.failures == []
    assert client.count() == stored


def test_waiting_task_has_djangos_priority_start_time_and_status(tasks: Any) -> None:
    start = (timezone.now() + timedelta(days=1)).replace(microsecond=0)
    result = tasks.read.using(priority=50, run_after=start).enqueue(1)
    job = job_of(result)
    assert job.status == "delayed"
    assert job.fields["priority"] == -50
    assert job.fields["ready_at"] == start.timestamp() * 1000

    job.hold()
    fetched = tasks.read.get_result(result.id)
    assert fetched.status == TaskResultStatus.READY
    assert fetched.task.priority == 50
    assert fetched.task.run_after == start

    job.cancel()
    assert finished(result).errors[0].exception_class is raftq.JobFailed


@pytest.mark.parametrize("result_id", ["", "7", uuid.UUID(int=0).hex])
def test_get_result_with_unknown_id_raises(tasks: Any, result_id: str) -> None:
    with pytest.raises(TaskResultDoesNotExist):
        tasks.read.get_result(result_id)


@pytest.mark.parametrize("options", [{"SERVER": "a:1"}, {"SERVERS": "a"}, {"JOB": {"unique": "x"}}, {"JOB": {"timeout_s": 0}}])
def test_backend_with_invalid_option_is_improperly_configured(options: dict[str, Any]) -> None:
    with pytest.raises(ImproperlyConfigured, match=r"invalid TASKS\['mail'\]"):
        RaftqBackend("mail", {"OPTIONS": options})


@pytest.mark.parametrize("setting", ["JOB", "DEFAULTS"])
def test_option_of_none_removes_the_value_of_the_backend(tasks: Any, setting: str) -> None:
    backend = RaftqBackend("default", {"OPTIONS": {setting: {"expire_ms": 1000, "timeout_s": 5}}})
    with mock.patch.object(raftq.Client, "_submit_finished") as submit:
        for task in (tasks.read, with_options(tasks.read, expire_ms=None), with_options(timeout_s=None)(tasks.read)):
            backend.enqueue(task, [1], {})

    sent = [call.args[0].keys() & {"expire_ms", "timeout_s"} for call in submit.call_args_list]
    assert sent == [{"expire_ms", "timeout_s"}, {"timeout_s"}, {"expire_ms"}]


def test_worker_with_unknown_backend_explains_the_error(tasks: Any) -> None:
    done = subprocess.run([sys.executable, MANAGE, "raftq_worker", "--backend", "x"], capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert done.stderr == "cannot find the backend 'x' in the TASKS setting\n"


def test_worker_with_call_command_leaves_the_caller_running(tasks: Any) -> None:
    with pytest.raises(CommandError, match="would replace this process"):
        call_command("raftq_worker")
