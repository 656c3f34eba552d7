"""Job operations on a real cluster."""

from __future__ import annotations

import multiprocessing
import pathlib
import pickle
import urllib.request
from concurrent.futures import ProcessPoolExecutor

import pytest
from fake_node import Mock, refusal
from local_cluster import Cluster

import raftq
from raftq.spec import Spec


def test_command_succeeds(client: raftq.Client) -> None:
    job = client.submit(shell="echo hello")
    assert job.wait(20).status == "success"
    assert client.job(job.id).output()["stdout"] == "hello\n"


def test_failed_command_raises_with_exit_code_and_output(client: raftq.Client) -> None:
    job = client.submit(shell="echo out; echo oh no >&2; exit 3")

    with pytest.raises(raftq.JobFailed, match="oh no") as raised:
        job.wait(20)

    failed = pickle.loads(pickle.dumps(raised.value))
    assert failed.status == "buried"
    assert failed.reason == "exit_nonzero"
    assert failed.exit_code == 3
    assert failed.stdout == "out\n"


@pytest.mark.parametrize("begin", ["fork", "forkserver", "spawn"])
def test_other_processes_use_the_client_and_its_jobs(client: raftq.Client, queue: str, begin: str) -> None:
    with ProcessPoolExecutor(1, multiprocessing.get_context(begin)) as pool:
        job = pool.submit(client.submit, queue=queue, body="x").result(60)
        assert pool.submit(job.hold, "seen").result(60).status == "buried"
    assert job.refresh().status == "buried"


def test_wait_past_timeout_raises(client: raftq.Client, queue: str) -> None:
    job = client.submit(queue=queue, body="x")
    with pytest.raises(TimeoutError, match="is waiting"):
        job.wait(0.2)


def test_actions_change_a_job(client: raftq.Client, queue: str) -> None:
    job = client.submit(queue=queue, body=b"\xff", priority="high")
    assert job.hold("wrong day").state == "on_hold"
    with pytest.raises(raftq.Conflict, match="unhold"):
        job.retry()
    assert job.unhold().state == "waiting"

    job.set_priority(7)
    job.edit(retries=2)
    fields = job.refresh().fields
    assert fields["priority"] == 7
    assert fields["retries"] == 2

    assert job.cancel(reason="done").status == "canceled"
    with pytest.raises(raftq.JobFailed):
        job.wait(60)
    assert job.why()

    job.delete()
    with pytest.raises(raftq.NotFound):
        job.refresh()


def test_chain_is_retried_together(client: raftq.Client, queue: str) -> None:
    first = client.submit(queue=queue, body="x")
    second = client.submit(queue=queue, body="y", depends=[[first.id, ["succeeded"]]])

    first.cancel()
    with pytest.raises(raftq.JobFailed):
        second.wait(20)

    client.retry_all([second, first.id])
    assert [job.refresh().status for job in (first, second)] == ["queued", "blocked"]

    client.retry_all([])
    with pytest.raises(raftq.NotFound):
        client.retry_all([2**40])


def test_job_is_rerun_as_a_new_one(client: raftq.Client, queue: str) -> None:
    first = client.submit(queue=queue, name="report", body="x").cancel()
    second = first.rerun().refresh()
    assert second.id > first.id
    assert second.fields["name"] == "report"
    assert second.status == "queued"


def test_failed_unique_call_runs_again_unless_on_hold(client: raftq.Client, queue: str) -> None:
    @client.task(unique_call=True, queue=queue, name="call")
    def function() -> None: ...

    job = function.delay().job
    with client.worker(queue, job.refresh().fields["kind"]) as worker:
        next(iter(worker)).fail("no_file")
    assert job.refresh().status == "buried"
    assert function.delay().job.id == job.id
    assert job.refresh().status == "queued"
    job.hold()
    assert function.delay().job.id == job.id
    assert job.refresh().status == "buried"


def test_listing_follows_pages(client: raftq.Client, queue: str) -> None:
    jobs = client.submit_all([{"queue": queue, "body": str(number)} for number in range(25)])
    assert list(client.jobs(queue=queue, limit=10)) == jobs


def test_submit_each_rejects_jobs_independently(client: raftq.Client, queue: str) -> None:
    good, bad = client.submit_each([{"queue": queue, "body": "x"}, {"queue": queue, "retries": -1, "body": "x"}])
    assert isinstance(good, raftq.Job)
    assert isinstance(bad, raftq.Invalid)
    assert "retries" in bad.details["field"]


def test_unique_key_finds_the_live_job(client: raftq.Client, queue: str) -> None:
    first = client.submit(queue=queue, body="x", unique=queue)
    second = client.submit(queue=queue, body="y", unique=queue)
    assert second.id == first.id
    assert first.existed is False
    assert second.existed is True


def test_resubmitted_list_skips_succeeded_jobs(client: raftq.Client, queue: str) -> None:
    parts: list[Spec] = [{"queue": queue, "body": part, "unique": f"{queue}-{part}"} for part in "ab"]
    first = client.submit_all(parts, once=True)
    worker = {"id": "once"}
    claimed = client.request("POST", "/v1/claim", {"worker": worker, "ids": [first[0].id], "start": True})["jobs"][0]
    item = {"job": first[0].id, "lease": claimed["lease"], "do": "finish", "outcome": "success"}
    client.request("POST", "/v1/leases", {"items": [item]})

    again = client.submit_each(parts, once=True)

    assert [job.id for job in again if isinstance(job, raftq.Job)] == [job.id for job in first]
    assert client.submit_all(parts)[0].id != first[0].id


def test_paused_queue_is_reported(client: raftq.Client, queue: str) -> None:
    client.submit(queue=queue, body="x")
    client.pause(queue)
    assert next(entry for entry in client.queues() if entry["name"] == queue)["paused"]
    client.resume(queue)
    assert client.request("GET", "/v1/jobs", queue=queue, fields=["id"])["jobs"]


def test_events_resume_after_an_id_on_any_node(cluster: Cluster, client: raftq.Client, queue: str) -> None:
    # A node that another test has restarted no longer has the earliest events.
    stream = client.events()
    client.submit(queue=queue, body="marker")
    since = next(stream).id
    stream.close()

    jobs = [client.submit(queue=queue, body="x") for _ in range(3)]
    posted_events: list[raftq.Event] = []
    for node in cluster.addresses.values():
        for event in raftq.Client(node).events(since):
            since = event.id
            if event.kind == "posted" and event.data["job"] >= jobs[0].id:
                posted_events.append(event)
                break

    assert [event.data["job"] for event in posted_events] == [job.id for job in jobs]


def test_events_without_id_skip_earlier_events(client: raftq.Client, queue: str) -> None:
    events = client.events()
    job = client.submit(queue=queue, body="x")
    assert any(event.data.get("job") == job.id for event in events)


def test_position_that_is_too_old_is_gone_at_every_node(mock: Mock) -> None:
    mock.otherwise = lambda _: refusal("gone", 410, oldest="17.0")
    with pytest.raises(raftq.Gone):
        next(raftq.Client(mock.address).events("1.0"))


def test_blocked_job_names_its_held_dependency(client: raftq.Client, queue: str) -> None:
    member = client.submit(queue=queue, body="x", groups=[queue])
    report = client.submit(queue=queue, body="report", depends=[[f"group:{queue}"]])
    member.hold()
    named = f"job {member.id} is on hold"
    assert any(named in reason for reason in report.why())
    with pytest.raises(raftq.JobFailed, match=f"waits for job {member.id}, which is on hold") as raised:
        report.wait(60)
    assert (raised.value.state, raised.value.status) == ("waiting", "blocked")

    stage = client.submit_array([0], queue=queue, body="x", depends=[(report.id, ["success"])])
    with pytest.raises(raftq.GroupFailed, match=f"waits for job {member.id}"):
        stage.wait(60)


def test_dependency_on_unknown_group_or_without_outcome_is_rejected(client: raftq.Client, queue: str) -> None:
    with pytest.raises(raftq.Invalid, match="there is no group"):
        client.submit(queue=queue, body="x", depends=[[f"group:{queue}", ["success"]]])

    group = client.submit_group([], group=queue)
    with pytest.raises(ValueError, match="without an outcome"):
        client.submit(queue=queue, body="x", depends=[group.dependency()])
    assert client.submit(queue=queue, body="x", depends=[group.dependency("any")]).refresh().status == "queued"
    assert client.submit(queue=queue, body="x", depends=[group.dependency()], groups=[queue]).refresh().status == "queued"


def test_pause_or_resume_unknown_queue_raises(client: raftq.Client, queue: str) -> None:
    with pytest.raises(raftq.NotFound, match="cannot pause"):
        client.pause(queue)
    with pytest.raises(raftq.NotFound, match="cannot resume"):
        client.resume(queue)


def test_output_is_complete(client: raftq.Client) -> None:
    job = client.submit(shell="seq 1 200000; printf '\\377' >&2").wait(30)
    text = "".join(f"{number}\n" for number in range(1, 200_001))
    assert job.output()["stdout"] == text
    assert job.output_bytes("stderr") == b"\xff"
    assert "".join(job.follow()) == text


def test_output_with_gap_raises_unless_partial(client: raftq.Client, queue: str) -> None:
    job = client.submit(queue=queue, kind="x")
    lease = client.request("POST", "/v1/claim", {"worker": {"id": "w"}, "queues": [queue], "start": True})["jobs"][0]["lease"]
    stored = "... omitting 5000 bytes ...\n" + "y\n" * 2048
    client.request(
        "POST", "/v1/leases", {"items": [{"job": job.id, "lease": lease, "do": "finish", "outcome": "success", "stdout": stored}]}
    )

    for read in (job.output, job.output_bytes, lambda: list(job.follow())):
        with pytest.raises(raftq.OutputIncomplete, match=r"stdout of job \d+ .* lacks 5000 bytes at offset 0.*partial=True"):
            read()

    assert job.output(partial=True)["stdout"] == stored
    assert "".join(job.follow(partial=True)) == stored


def test_follow_streams_output_across_attempts(client: raftq.Client, tmp_path: pathlib.Path) -> None:
    line = 'echo "attempt $RAFTQ_ATTEMPT"; until [ -e gate ]; do sleep 0.02; done; echo more; [ $RAFTQ_ATTEMPT = 2 ]'
    job = client.submit(shell=line, cwd=str(tmp_path), retries=1, backoff={"base_ms": 1, "cap_ms": 1})
    lines = job.follow()  # Following starts at the latest attempt.
    assert next(lines) == "attempt 1\n"
    (tmp_path / "gate").touch()
    assert list(lines) == ["more\n", "attempt 2\n", "more\n"]
    assert job.output_bytes(attempt=1) == b"attempt 1\nmore\n"


def test_follower_does_not_mix_attempts_of_the_same_number(client: raftq.Client, queue: str) -> None:
    job = client.submit(queue=queue, kind="x")

    def write(text: str) -> dict[str, int]:
        """Claims the job and uploads `text` as its output."""
        claim = {"worker": {"id": "w"}, "queues": [queue], "start": True}
        lease = client.request("POST", "/v1/claim", claim)["jobs"][0]["lease"]
        url = f"http://{client.servers.split(',')[0]}/v1/jobs/{job.id}/output/stdout?lease={lease}"
        headers = {"content-type": "application/octet-stream"}
        with urllib.request.urlopen(urllib.request.Request(url, text.encode(), headers, method="PUT")):
            return {"job": job.id, "lease": lease}

    def finish(run: dict[str, int], **outcome: str) -> None:
        client.request("POST", "/v1/leases", {"items": [{**run, "do": "finish", **outcome}]})

    first = write("first 1\nfirst 2\nfi")
    lines = job.follow()
    assert [next(lines), next(lines)] == ["first 1\n", "first 2\n"]

    finish(first, outcome="failure", fail_reason="interrupted")
    second = "second 1\nsecond 2\nsecond 3\n"
    run = write(second)
    assert job.refresh().fields["attempts"] == 1
    assert next(lines) == "fi"
    assert "".join(next(lines) for _ in range(3)) == second

    finish(run, outcome="success")
    assert list(lines) == []
