"""The asyncio client."""

from __future__ import annotations

import asyncio

import pytest
from fake_node import Mock, refusal
from local_cluster import Cluster

import raftq
import raftq.aio

SUBMITTED = (200, {"results": [{"ok": True, "id": 7, "existed": False}]})


def test_concurrent_submits_and_waits_succeed(cluster: Cluster) -> None:
    async def main() -> None:
        async with raftq.aio.Client(cluster.servers) as client:
            jobs = await asyncio.gather(*(client.submit(shell=f"exit {code}") for code in (0, 3)))
            good, bad = await asyncio.gather(*(job.wait(20) for job in jobs), return_exceptions=True)
            assert isinstance(good, raftq.aio.Job)
            assert good.status == "success"
            assert isinstance(bad, raftq.JobFailed)
            assert bad.exit_code == 3

    asyncio.run(main())


def test_job_actions_appear_in_listings_and_events(cluster: Cluster, queue: str) -> None:
    async def main() -> None:
        async with raftq.aio.Client(cluster.servers) as client:
            jobs = await client.submit_all([{"queue": queue, "body": "x"}] * 3)
            assert [job async for job in client.jobs(queue=queue, limit=2)] == jobs

            assert (await jobs[0].cancel()).status == "canceled"
            assert (await jobs[0].rerun()).id > jobs[2].id
            with pytest.raises(TimeoutError):
                await jobs[1].wait(0.1)

            async for event in client.events("0.0"):
                if event.data.get("job") == jobs[0].id and event.kind == "finished":
                    break

            with pytest.raises(raftq.NotFound):
                await client.job(10**9)

    asyncio.run(main())


def test_call_is_retried_and_cancellation_leaves_client_usable(mock: Mock) -> None:
    async def main() -> None:
        client = raftq.aio.Client(mock.address)
        mock.answers = [None, refusal("no_leader"), SUBMITTED]
        assert (await client.submit(body="x")).id == 7
        assert len({request.key for request in mock.requests}) == 1

        mock.otherwise = lambda _: SUBMITTED
        call = asyncio.ensure_future(client.submit(body="y"))
        await asyncio.sleep(0)
        call.cancel()
        with pytest.raises(asyncio.CancelledError):
            await call

        mock.otherwise = lambda _: (200, {"queues": []})
        assert await client.queues() == []

    asyncio.run(main())
