"""Arrays, groups, conflict policies and reruns, on a cluster and in test mode."""

from __future__ import annotations

import asyncio
import pickle
from datetime import timedelta
from typing import Any
from unittest.mock import ANY

import pytest
from conftest import until
from fake_node import Mock
from local_cluster import Cluster

import raftq
import raftq.aio
from raftq.testing import Node


def fail_next(client: raftq.Client, queue: str, kind: str = "body") -> None:
    with client.worker(queue, kind) as worker:
        task = next(worker)
        # Otherwise the report would also claim the next job.
        worker.stop()
        task.fail("broken")


def test_array_of_commands_sets_index_and_succeeds(client: raftq.Client) -> None:
    group = client.submit_array(range(1, 4), shell="echo $RAFTQ_INDEX$SUFFIX", env={"SUFFIX": "!"}, unique="array")
    assert group.wait(60).outcome == "success"
    assert group.counts["succeeded"] == 3
    assert group.fields["progress"] == 1
    assert [job.output()["stdout"] for job in group.jobs] == ["1!\n", "2!\n", "3!\n"]
    assert [listed.name for listed in client.groups(group.name)] == [group.name]
    assert list(client.groups(group.name, active=True)) == []


def test_array_above_request_limit_is_split(mock: Mock) -> None:
    mock.otherwise = lambda request: (200, {"results": [{"ok": True, "id": 1, "existed": False}] * len(request.body["jobs"])})
    group = raftq.Client(mock.address).submit_array(range(10_001), kind="sum", groups=["sweep"])
    assert group.name == "sweep"
    assert len(group.jobs) == 10_001
    assert mock.requests[1].body["jobs"] == [{"kind": "sum", "groups": ["sweep", ANY], "meta": {"raftq_index": 10_000}}]


def test_group_above_request_size_is_split(node: Node) -> None:
    client = node.client()
    client.before_submit(lambda spec: spec.update(args="x" * 500_000))
    group = client.submit_group([{"kind": "sum"}] * 35)
    assert len({job.id for job in group.jobs}) == 35


@pytest.mark.parametrize(("indexes", "error"), [([], ValueError), ("1-3", TypeError), ([0.5], TypeError)])
def test_array_with_invalid_indexes_raises(client: raftq.Client, indexes: Any, error: type[Exception]) -> None:
    with pytest.raises(error, match="array"):
        client.submit_array(indexes, shell="true")


def test_max_fails_holds_the_rest_until_unhold(client: raftq.Client, queue: str) -> None:
    group = client.submit_array(range(3), group=queue, queue=queue, body="x", max_fails=1)
    fail_next(client, queue)

    with pytest.raises(raftq.GroupFailed, match="1 failed, 2 on hold") as raised:
        group.wait(60)

    assert pickle.loads(pickle.dumps(raised.value)).outcome == "error"
    assert [job.refresh().suspended for job in group.jobs] == ["failed", "on_hold", "on_hold"]

    assert client.retry(group=queue) == (1, 0, 2)
    assert client.unhold(group=queue).changed == 2
    assert client.group(queue).counts["waiting"] == 3


def test_start_batch_leaves_earlier_jobs_behind(client: raftq.Client, queue: str) -> None:
    client.submit(queue=queue, body="", groups=[queue])
    client.start_batch(queue)
    assert client.group(queue).fields["total"] == 0


def test_array_in_reused_group_covers_only_its_own_jobs(client: raftq.Client, queue: str) -> None:
    first = client.submit_array([1], group=queue, shell="exit 1", on_failure="error")
    client.submit(sleep=0, depends=[first.dependency("error")]).wait(60)

    second = client.submit_array([2, 3], group=queue, sleep=0)
    callback = client.submit(sleep=0, depends=[second.dependency("success")])

    assert second.wait(60).fields["total"] == 2
    assert callback.wait(60).status == "success"
    assert client.group(queue).fields["total"] == 3
    assert not [group.name for group in client.groups("raftq.")]


def test_group_in_job_is_read_as_that_job(mock: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTQ_JOB_ID", "7")
    mock.otherwise = lambda _: (200, {"name": "night"})
    raftq.Client(mock.address).group("night").refresh()
    assert mock.requests[-1].headers["raftq-parent-job"] == "7"


def test_group_dependency_runs_only_matching_callback(client: raftq.Client, queue: str) -> None:
    group = client.submit_array([0], group=queue, shell="exit 1", on_failure="error")
    on_error, on_success = (client.submit(sleep=0, depends=[group.dependency(outcome)]) for outcome in ("failed", "succeeded"))
    assert on_error.wait(60).status == "success"
    until(on_success, status="canceled")


def test_group_wait_with_blocked_member_times_out(client: raftq.Client, queue: str) -> None:
    blocker = client.submit(queue=queue, body="x")
    group = client.submit_array([0], sleep=0, depends=[(blocker.id, ["success"])])

    with pytest.raises(TimeoutError, match="1 waiting"):
        group.wait(0.1)

    blocker.hold()
    (job,) = group.jobs
    assert [(reason["code"], reason["job"]) for reason in job.refresh().wait_reasons] == [("dependency", blocker.id)]
    assert [(cause["id"], cause["suspended"]) for cause in job.root_causes()] == [(blocker.id, "on_hold")]
    assert str(blocker.id) in " ".join(job.explain())

    assert blocker.unhold().status == "queued"


def test_debounce_replaces_waiting_job(client: raftq.Client, queue: str) -> None:
    first, second = (client.submit(queue=queue, body=body, unique=queue, debounce_ms=timedelta(hours=1)) for body in "ab")

    assert first.id == second.id
    assert first.submit_outcome == "created"
    assert second.submit_outcome == "replaced"
    assert first.refresh().status == "delayed"
    assert first.fields["ops"][0]["body"] == "b"

    with pytest.raises(ValueError, match="cannot combine debounce_ms"):
        client.submit(body="c", unique=queue, debounce_ms=1, on_conflict="keep")


def test_unique_call_after_failure_is_retried(client: raftq.Client, queue: str) -> None:
    function = client.task(queue, queue=queue, unique_call=True)(lambda: None)
    first = function.delay()
    fail_next(client, queue, "python")
    second = function.delay()
    assert second.id == first.id
    assert second.job.submit_outcome == "retried"


def test_rerun_all_keeps_dependencies(client: raftq.Client) -> None:
    jobs = client.submit_all([{"sleep": 0}, {"sleep": 0, "depends": [(-1, ["success"])]}])
    jobs[1].wait(60)
    second, first = client.rerun_all(reversed(jobs))
    assert second.wait(60).fields["ops"][0]["depends"] == [[first.id, ["success"]]]
    with pytest.raises(raftq.NotFound) as raised:
        client.rerun_all([first, 10**9])
    assert list(raised.value.details["copies"]) == [first.id]


def test_list_and_count_of_group_omit_replaced_jobs(client: raftq.Client, queue: str) -> None:
    (copy,) = client.rerun_all([client.submit(sleep=0, groups=[queue]).wait(60)])
    assert [job.id for job in client.jobs(group=queue)] == [copy.id]
    assert [client.count(group=queue), client.count(group=queue, members="all")] == [1, 2]


def test_async_client_submits_and_awaits_groups(cluster: Cluster, queue: str) -> None:
    async def main() -> None:
        async with raftq.aio.Client(cluster.servers) as client:
            group = await client.submit_array(range(2), group=queue, shell="exit $RAFTQ_INDEX")
            with pytest.raises(raftq.GroupFailed, match="1 succeeded, 1 failed"):
                await group.wait(60)
            with pytest.raises(raftq.JobFailed):
                await group.results(60)
            assert [listed.outcome async for listed in client.groups(queue)] == ["error"]

            assert (await client.retry(group=queue)).changed == 1
            (copy,) = await client.rerun_all(group.jobs[:1])
            assert (await copy.wait(60)).status == "success"

    asyncio.run(main())


def test_member_submitted_by_handler_is_awaited_by_callback(client: raftq.Client) -> None:
    client.submit(queue="crawl", body="", groups=["crawl"])
    callback = client.submit(queue="crawl-report", body="", depends=[["group:crawl", ["success"]]])
    with client.worker("crawl", "body") as worker:

        def handle(task: raftq.Task) -> None:
            client.submit(queue="crawl-pages", body="", groups=["crawl"])
            worker.stop()

        worker.run(handle)
    assert next(iter(client.groups("crawl"))).counts["succeeded"] == 1
    assert client.request("GET", f"/v1/jobs/{callback.id}")["status"] == "blocked"


def test_group_from_generator_that_reuses_its_spec_keeps_each_value(client: raftq.Client, queue: str) -> None:
    payload: dict[str, int] = {}

    def spec_of(number: int) -> dict[str, Any]:
        payload["number"] = number
        return {"queue": queue, "kind": "echo", "args": payload}

    client.submit_group(map(spec_of, range(2)))

    assert [job.refresh().fields["ops"][0]["args"] for job in client.jobs(queue=queue)] == [{"number": 0}, {"number": 1}]
