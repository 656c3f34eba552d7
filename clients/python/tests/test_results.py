"""Reading results and other fields from a cluster, and repeating a keyed call."""

from __future__ import annotations

import asyncio
import itertools
from typing import Any

import pytest
from fake_node import Mock, refusal
from local_cluster import Cluster
from test_runtime import MODES, App
from test_runtime import app as app  # noqa: PLC0414  Makes the fixture available.

import raftq
import raftq.aio
from raftq import _endpoints as endpoints
from raftq._batching.queue import is_mergeable
from raftq.spec import Spec

TYPED = """
import dataclasses, datetime

@dataclasses.dataclass
class Mail:
    to: str
    day: datetime.date

@task
async def postpone(mail: Mail) -> Mail:
    return Mail(mail.to, mail.day + datetime.timedelta(1))

@client.task(queue=QUEUE, kind="mail", timeout_s=600)
def send(mail: Mail) -> datetime.date:
    time.sleep(0.3)
    return mail.day

@client.task(queue=QUEUE, kind="hang", timeout_s=0.1)
async def hang():
    await asyncio.sleep(600)
"""


def finish(client: raftq.Client, queue: str, count: int) -> None:
    """Completes array jobs with the square of their index."""
    with client.worker(queue, "square") as worker:
        for task in itertools.islice(worker, count):
            task.succeed((task.index or 0) ** 2)


@MODES
def test_worker_serves_typed_functions_and_plain_kinds(app: App, client: raftq.Client, queue: str, mode: tuple[str, ...]) -> None:
    tasks = app.load(TYPED)
    app.start(*mode)

    day = tasks.datetime.date
    pending = tasks.postpone.delay(tasks.Mail("ann", day(2026, 1, 2)))
    assert asyncio.run(pending.aget(60)) == tasks.Mail("ann", day(2026, 1, 3))
    assert client.job(pending.id).result == {"to": "ann", "day": "2026-01-03"}, "a client without the function reads JSON"

    foreign = client.submit(queue=queue, kind="mail", args={"to": "bob", "day": "2026-01-02", "timeout_s": 0.001})
    assert foreign.wait(60).fields["ops"][0]["result"] == "2026-01-02"

    with pytest.raises(raftq.JobFailed) as raised:
        tasks.hang.delay().get(60)
    assert raised.value.reason == "time"


def test_results_are_read_from_any_handle(client: raftq.Client, queue: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(endpoints, "PAGE", 2)
    submitted = client.submit_array([1, 2, 3], group=queue, queue=queue, kind="square")
    with pytest.raises(TimeoutError):
        client.group(queue).results(0)

    finish(client, queue, 3)
    assert [job.result for job in client.jobs(group=queue)] == [1, 4, 9]
    assert client.count(group=queue) == 3
    assert client.count(group=queue, status="queued") == 0
    assert submitted.counts["succeeded"] == 3
    assert submitted.jobs[1].status == "success"
    assert submitted.jobs[2].results == [9]

    submitted.jobs[0].archive()
    assert client.group(queue).results() == [1, 4, 9]
    assert client.group(queue).jobs == submitted.jobs


def test_results_of_group_are_read_in_pages(mock: Mock) -> None:
    def page(numbers: list[int], after: str | None, deleted: int = 0) -> tuple[int, Any]:
        results = [{"id": number, "status": "success", "result": -number} for number in numbers]
        return 200, {"results": results, "deleted": deleted, "next": after}

    group = raftq.Group[int](raftq.Client(mock.address), "nightly")
    mock.answers = [page([1], "a"), page([], "b"), page([2], None)]
    assert group.results() == [-1, -2]
    assert [request.path.partition("?")[2] for request in mock.requests] == ["", "after=a", "after=b"]
    mock.answers = [page([1], "a", deleted=1), page([2], None)]
    with pytest.raises(raftq.NotFound, match="1 of its 3 jobs were deleted"):
        group.results()
    mock.answers = [page([], None), refusal("not_found", 404)]
    with pytest.raises(raftq.NotFound):
        group.results()


def test_results_of_resubmitted_list_omit_replaced_jobs(client: raftq.Client, queue: str) -> None:
    def line(index: int, **more: Any) -> Any:
        return {
            "queue": queue,
            "groups": [queue],
            "kind": "square",
            "unique": f"{queue}.{index}",
            "meta": {"raftq_index": index},
            **more,
        }

    first = client.submit_all([line(1), line(3)], once=True)
    second = client.submit_all([line(1), line(3, depends=[(-1, ["success"])])], once=True)
    assert first[1].refresh().fields["replaced_by"] == second[1].id
    finish(client, queue, 2)
    assert client.group(queue).results(60) == [1, 9]


def test_result_of_failed_job_is_none(client: raftq.Client, queue: str) -> None:
    job = client.submit(queue=queue, body="x").cancel()
    assert [job.result, client.job(job.id).result] == [None, None]


def test_listed_job_fetches_its_missing_fields(client: raftq.Client, queue: str) -> None:
    client.submit(queue=queue, body="x").hold()
    assert [job.suspended for job in client.jobs(queue=queue)] == ["on_hold"]
    assert [job.wait_reasons[0]["code"] for job in client.jobs(queue=queue, fields="id")] == ["on_hold"]


def test_async_handles_raise_instead_of_guessing(cluster: Cluster, client: raftq.Client, queue: str) -> None:
    async def main() -> None:
        async with raftq.aio.Client(cluster.servers) as other:
            submitted = await other.submit_array([2, 3], group=queue, queue=queue, kind="square")
            await asyncio.to_thread(finish, client, queue, 2)
            listed, _ = [job async for job in other.jobs(group=queue)]
            fetched = await other.group(queue)

            for handle, name in [(listed, "result"), (listed, "results"), (submitted, "counts"), (fetched, "jobs")]:
                with pytest.raises(raftq.NotFetched):
                    getattr(handle, name)

            assert (await listed.refresh()).result == 4
            assert await fetched.results() == [4, 9]
            assert await other.count(queue=queue) == 2

    asyncio.run(main())


def test_map_without_items_succeeds(client: raftq.Client, queue: str) -> None:
    group = client.task(queue, queue=queue)(abs).map([])
    assert group.results() == []
    assert group.wait(60).outcome == "success"
    assert group.counts["succeeded"] == 0
    assert client.submit(sleep=0, depends=[group.dependency("success")]).wait(60).status == "success"


@pytest.mark.filterwarnings("error", "ignore::ResourceWarning")
def test_keyed_call_has_same_bytes_on_every_try(app: App, queue: str) -> None:
    tasks = app.load()
    spans = itertools.count()

    def inject(spec: Spec) -> None:
        spec.setdefault("meta", {}).update(traceparent=f"span {next(spans)}", tenant="acme")

    tasks.client.before_submit(inject)
    expiring = tasks.part.using(expire_ms=3_600_000)

    def submit() -> list[Any]:
        call = expiring.using(idempotency_key=queue).delay(1)
        return [call, tasks.client.chain(expiring.using(idempotency_key=f"{queue}.chain").spec(2), expiring)]

    first = submit()
    app.start("--threads")
    assert [pending.get(60) for pending in first] == [1, 2]
    assert [pending.id for pending in submit()] == [pending.id for pending in first]
    assert first[0].job.fields["meta"] == {"tenant": "acme"}
    assert "traceparent" in tasks.part.delay(1).job.refresh().fields["meta"]
    with pytest.raises(raftq.JobFailed, match="expired"):
        tasks.part.using(idempotency_key=f"{queue}.late", delay_ms=200, expire_ms=100).delay(1).get(60)


def test_keyed_unique_call_can_be_repeated(client: raftq.Client, queue: str) -> None:
    keyed: Any = client.task(queue, queue=queue, unique_call=True)(abs).using(idempotency_key=queue)
    first = keyed.delay(1).job.cancel()
    assert keyed.delay(1).id == first.id
    with pytest.raises(TypeError, match="set it per call"):
        client.task(idempotency_key=queue)


def test_keyed_unique_call_repeats_request_of_released_client(client: raftq.Client, queue: str) -> None:
    keyed: Any = client.task(queue, queue=queue, unique_call=True)(abs).using(idempotency_key=queue)
    first = client.submit(**keyed.spec(1), on_conflict="retry_failed").cancel()
    assert keyed.delay(1).id == first.id


def test_call_with_conflict_policy_is_not_merged() -> None:
    assert [is_mergeable({"unique": "x", "on_conflict": policy}) for policy in ("keep", "replace")] == [True, False]


def test_schedule_can_be_paused_resumed_and_run(client: raftq.Client, queue: str) -> None:
    client.set_schedule(queue, {"queue": queue, "body": "x"}, cron="@yearly")
    client.pause_schedule(queue)
    assert client.request("GET", f"/v1/schedules/{queue}")["paused"]
    client.resume_schedule(queue)
    assert not client.request("GET", f"/v1/schedules/{queue}")["paused"]
    assert client.run_schedule(queue).status == "queued"
    client.remove_schedule(queue)
