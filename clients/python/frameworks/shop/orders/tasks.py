import asyncio
import os
import sys
import time
from typing import Any

from asgiref.sync import sync_to_async
from django.db import connections
from django.dispatch import receiver
from django.tasks import TaskContext, TaskResult, task
from django.tasks.signals import task_finished

import raftq
from raftq.django.backend import with_options

from .models import Event, Order


class OutOfStock(Exception):
    pass


@task
def read(order: int) -> list[Any]:
    return [Order.objects.get(pk=order).item, os.getpid()]


@task
async def read_async(order: int) -> list[Any]:
    return [(await Order.objects.aget(pk=order)).item, os.getpid()]


@task
def read_in_own_loop(order: int) -> list[Any]:
    return asyncio.run(read_async.acall(order))


@task
def pooled_connection() -> int:
    with connections["pooled"].cursor() as cursor:
        return cursor.execute("SELECT pg_backend_pid()").fetchone()[0]


@task
async def pooled_connection_async() -> int:
    return await sync_to_async(pooled_connection.func)()


@task(backend="immediate", queue_name="inline")
def echo(value: Any) -> Any:
    return value


@task
def misbehave(how: str) -> str:
    if how == "exit":
        sys.exit(3)
    if how == "binary message":
        raise ValueError("\0\ud800" * 10_000)
    if how == "crash":
        os._exit(3)
    if how == "hang":
        time.sleep(600)
    return "\ud800" if how == "surrogate" else "x" * 3_000_000


@with_options(retries=2, backoff={"base_ms": 0, "cap_ms": 0})
@task(takes_context=True)
def insist(context: TaskContext, *, failures: int) -> int:
    if context.attempt <= failures:
        raise OutOfStock(f"attempt {context.attempt}")
    return context.attempt


@task(takes_context=True)
def reserve(context: TaskContext, *, failures: int) -> list[Any]:
    if context.attempt <= failures:
        raise OutOfStock(f"attempt {context.attempt}")
    return [context.task_result.id, context.attempt]


@task(takes_context=True)
async def hang_once(context: TaskContext) -> None:
    if context.attempt == 1:
        await Event.objects.acreate(task_id=context.task_result.id, status=context.task_result.status)
        await asyncio.Event().wait()


@with_options(every_ms=86_400_000, limits=["audit:1"])
@task(takes_context=True, priority=5)
def audit(context: TaskContext) -> str:
    return context.task_result.id


@task
def count_by_year() -> dict[int, int]:
    return {2026: 3}


@task
def return_a_set() -> set[int]:
    return {1}


@task
def apologize(order: int) -> list[Any]:
    (failed,) = raftq.current_task().inputs()
    return [order, failed.id, failed.reason]


@with_options(on_failure_job=apologize)
@task
def ship(order: int) -> None:
    raise OutOfStock


@with_options(every_ms=365 * 86_400_000, on_failure_job=apologize.spec(0))
@task
def restock() -> None:
    raise OutOfStock


@task(backend="outbox")
def fetch_page(page: int) -> None:
    if page < 3:
        with_options(fetch_page, unique="pages").enqueue(page + 1)


@receiver(task_finished)
def record(task_result: TaskResult, **_: object) -> None:
    if task_result.task.name in ("reserve", "misbehave"):
        Event.objects.create(task_id=task_result.id, status=task_result.status)
