"""Work continues while leaders are killed, and every acknowledged job runs."""

from __future__ import annotations

import collections
import math
import threading

from local_cluster import Cluster

import raftq

KILLS = 2


def test_leader_killed_under_load_runs_each_job_once(cluster: Cluster, client: raftq.Client, queue: str) -> None:
    submitted: list[int] = []
    runs: collections.Counter[int] = collections.Counter()
    stop_submitting = threading.Event()
    total = math.inf

    def submit() -> None:
        with raftq.Client(cluster.servers, timeout=60) as thread_client:
            while not stop_submitting.is_set():
                submitted.extend(job.id for job in thread_client.submit_all([{"queue": queue, "body": "x"}] * 5))

    def work() -> None:
        with raftq.Client(cluster.servers, timeout=60) as thread_client, thread_client.worker(queue, slots=8) as worker:
            for task in worker:
                with task:
                    runs[task.id] += 1
                if len(runs) >= total:
                    worker.stop()

    producers = [threading.Thread(target=submit) for _ in range(2)]
    worker = threading.Thread(target=work)
    for thread in [*producers, worker]:
        thread.start()

    for _ in range(KILLS):
        runs_before = len(runs)
        while len(runs) < runs_before + 100:
            stop_submitting.wait(0.02)
        killed = cluster.leader()
        cluster.kill(killed)
        cluster.leader()
        cluster.spawn(killed)

    stop_submitting.set()
    for thread in producers:
        thread.join(60)
        assert not thread.is_alive()

    total = len(submitted) + 1
    last = client.submit(queue=queue, body="the last one").id  # Makes the worker check the total again.
    submitted.append(last)
    worker.join(60)
    assert not worker.is_alive()

    stored_ids = {job.id for job in client.jobs(queue=queue, fields="id", limit=1000)}
    assert stored_ids == set(submitted)
    assert {job.id for job in client.jobs(queue=queue, status="success", fields="id", limit=1000)} == stored_ids
    assert set(runs) == stored_ids
    assert runs.most_common(1)[0][1] == 1
