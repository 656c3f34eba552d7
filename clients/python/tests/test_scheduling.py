"""Named resources, rates, tenants and worker controls."""

from __future__ import annotations

import asyncio
import pathlib
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest
from conftest import Run, eventually
from local_cluster import Cluster

import raftq
import raftq.aio
from raftq.__main__ import main

GPU_MODULE = """
import os, signal, raftq
client = raftq.Client()
AT_IMPORT = os.environ["CUDA_VISIBLE_DEVICES"]

@client.task("devices", queue={queue!r})
def devices():
    return [AT_IMPORT, raftq.current_task().gpus]

@client.task("crash", queue={queue!r})
def crash():
    os.kill(os.getpid(), signal.SIGKILL)
"""


def wait_codes(job: raftq.Job) -> list[str]:
    return [reason["code"] for reason in job.refresh().wait_reasons]


def registration(client: raftq.Client, name: str) -> dict[str, Any]:
    return next((worker for worker in client.workers() if worker["id"] == name), {})


def test_worker_with_gpus_assigns_devices_without_oversubscribing(client: raftq.Client, queue: str) -> None:
    jobs = [client.submit(queue=queue, body="x", gpus=gpus) for gpus in (0.5, 1, 0.5, 0, 1)]
    with client.worker(queue, slots=8, gpus=[3, 5]) as worker:
        tasks = {task.id: task for task in (next(worker) for _ in range(4))}
        assert [tasks[job.id].gpus for job in jobs[:4]] == [["3"], ["5"], ["3"], []]

        for job in (jobs[0], jobs[1]):
            tasks.pop(job.id).succeed()
        last = next(worker)
        assert last.id == jobs[4].id
        assert last.gpus == ["5"]
        assert last.resources == {"gpu": 1}

        for task in (last, *tasks.values()):
            task.succeed()


def test_worker_with_amount_and_label_claims_only_fitting_jobs(client: raftq.Client, queue: str) -> None:
    first, second = (client.submit(queue=queue, body="x", resources={"license": 1.5, "avx512": 1}) for _ in range(2))
    with client.worker(queue, slots=8, name=queue, resources={"license": 2, "avx512": True}) as worker:
        licensed = next(worker)
        marker = client.submit(queue=queue, body="x", resources={"avx512": 1})
        with next(worker) as task:
            overtaking = task.id
        assert licensed.id == first.id
        assert overtaking == marker.id

        licensed.succeed()
        next(worker).succeed()
        eventually(lambda: registration(client, queue).get("named_resources") == {"license": 2, "avx512": True})
    assert second.refresh().status == "success"


def test_worker_with_only_labels_claims_labeled_jobs(client: raftq.Client, queue: str) -> None:
    group = client.submit_array(range(3), queue=queue, body="x", resources={"avx512": 1})
    with client.worker(queue, resources={"avx512": True}) as worker:
        for task in (next(worker) for _ in range(3)):
            task.succeed(task.index)
    assert group.results(60) == [0, 1, 2]


def test_function_with_gpus_runs_in_process_that_sees_only_its_devices(
    client: raftq.Client, run: Run, tmp_path: pathlib.Path, queue: str
) -> None:
    (tmp_path / "gpu_tasks.py").write_text(GPU_MODULE.format(queue=queue))
    worker = run("-m", "raftq", "worker", "gpu_tasks", "--slots", "1", "--gpus", "3,5", "--resource", "io=2,fast")

    devices = client.task("devices", queue=queue, resources={"io": 1, "fast": 1})(lambda: None)
    results = [devices.using(gpus=gpus).delay().get(60) for gpus in (2, 1, 0)]
    assert results == [["3,5", ["3", "5"]], ["3", ["3"]], ["", []]]

    crash = client.task("crash", queue=queue)(lambda: None).delay()
    with pytest.raises(raftq.JobFailed) as raised:
        crash.get(60)
    assert raised.value.signal == 9
    assert crash.job.signal == 9

    worker.terminate()
    assert worker.wait(60) == 0


@pytest.mark.parametrize(
    "option",
    ["--gpus=0,0", "--gpus=", "--resource=gpu=1", "--resource=io=-1", "--resource=io=x", "--resource=a b", "--resource=a,a"],
)
def test_worker_command_with_invalid_resource_exits(option: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(["worker", "tasks", option])
    assert "invalid" in capsys.readouterr().err


def test_paused_gpu_gets_no_job_after_the_worker_restarts(client: raftq.Client, queue: str) -> None:
    with client.worker(queue, name=f"{queue}-before", gpus=[11, 12]) as worker:
        client.submit(queue=queue, body="x", gpus=1)
        next(worker).succeed()
        eventually(lambda: "gpu_hardware" in registration(client, worker.name).get("metadata", {}))
        client.request("POST", f"/v1/workers/{worker.name}/pause", {"gpus": ["11"]})

    client.submit(queue=queue, body="x", gpus=1)
    with client.worker(queue, name=f"{queue}-after", gpus=[11, 12]) as worker:
        task = next(worker)
        assert task.gpus == ["12"]
        task.succeed()


def test_edit_with_gpus_changes_only_that_resource(client: raftq.Client, queue: str) -> None:
    job = client.submit(queue=queue, body="x", resources={"io": 1})
    assert job.edit(gpus=2).refresh().fields["resources"] == {"io": 1, "gpu": 2}
    assert job.edit(gpus=0).refresh().fields["resources"] == {"io": 1}


def test_submit_with_different_rate_keeps_the_operators(client: raftq.Client, queue: str) -> None:
    assert client.set_limit(queue, rate="100/m")["rate"] == "100/m"
    job = client.submit(queue=queue, body="x", limits=[f"{queue}:1/s"])
    assert job.limit_differences == [{"name": queue, "requested": "1/s", "actual": "100/m"}]


@pytest.mark.parametrize("error", [raftq.Snooze(3600, delay_limit=True), raftq.Fail("429", delay=3600, delay_limit="api-Fail")])
def test_delay_limit_blocks_other_jobs(client: raftq.Client, queue: str, error: Exception) -> None:
    limit = f"api-{type(error).__name__}"
    _, second = (client.submit(queue=queue, body="x", limits=[f"{limit}:1"], retries=1) for _ in range(2))
    with client.worker(queue) as worker, next(worker):
        raise error
    assert "rate_limited" in wait_codes(second)
    client.set_limit(limit, delay_ms=0)
    assert "rate_limited" not in wait_codes(second)


def test_fair_queue_alternates_tenants(client: raftq.Client, queue: str) -> None:
    client.set_queue(queue, fair=True)
    client.submit_all({"queue": queue, "body": "x", "tenant": tenant} for tenant in ("big", "big", "big", "small"))

    tenants = []
    with client.worker(queue) as worker:
        for task in (next(worker) for _ in range(2)):
            tenants.append(task.tenant)
            task.succeed()

    assert set(tenants) == {"big", "small"}


def test_task_reports_failures_retries_and_scheduled_time(client: raftq.Client, queue: str) -> None:
    start = datetime.now(timezone.utc).replace(microsecond=0) - timedelta(minutes=1)
    client.submit(queue=queue, body="x", retries=1, run_at_ms=start)

    observations = []
    with client.worker(queue) as worker:
        for task in (next(worker) for _ in range(2)):
            observations.append((task.failures, task.retries, task.scheduled_at))
            task.fail("broken", delay=0)

    assert observations == [(0, 1, start), (1, 1, start)]


def test_paused_worker_claims_only_after_resume(client: raftq.Client, queue: str) -> None:
    with client.worker(queue, name=queue) as worker:
        eventually(lambda: registration(client, queue))
        client.submit(queue=queue, body="x")
        next(worker).succeed()

        client.pause_worker(queue, wait=True)
        job = client.submit(queue=queue, body="x")
        assert registration(client, queue)["paused"] is True
        assert job.refresh().status == "queued"

        client.resume_worker(queue)
        next(worker).succeed()
    assert job.refresh().status == "success"


def test_async_client_evicts_live_worker_only_with_force(cluster: Cluster, queue: str) -> None:
    async def evict() -> None:
        async with raftq.aio.Client(cluster.servers) as client:
            job = await client.submit(queue=queue, body="x")
            await client.enter_worker(queue)
            await client.request("POST", "/v1/claim", {"worker": {"id": queue}, "queues": [queue], "start": True})
            with pytest.raises(raftq.Conflict):
                await client.evict_worker(queue)
            assert await client.evict_worker(queue, force=True) == [job.id]
            assert queue not in [worker["id"] for worker in await client.workers()]

    asyncio.run(evict())
