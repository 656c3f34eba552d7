"""Batches and schedules of commands, which run in the pool and on `raftq worker`, and record their effects in a file."""

from pathlib import Path

from runner.messages import Json

from ..harness.deployment import COMMAND_QUEUE, EPHEMERAL_QUEUE, POOL_QUEUE
from ..harness.story import JOB_DEFAULTS, STREAM_LANGUAGES, Story
from ..promises import Promise
from ..situations import Situation


def batch(story: Story) -> None:
    """A callback collects the results of a batch. Retention is waiting to delete some members, and one continues as a new job."""
    numbers = list(range(story.random.randint(2, 8)))
    members = [
        _command(story, f"sleep 0.{story.random.randrange(4)}; echo {number} | tee -a $EFFECTS >$RAFTQ_RESULT_FILE")
        | {"groups": [story.key], "queue": story.random.choice([POOL_QUEUE, COMMAND_QUEUE, EPHEMERAL_QUEUE])}
        for number in numbers
    ]
    expected: list[object] = [*numbers]
    if story.language in STREAM_LANGUAGES:
        members.append(JOB_DEFAULTS | story.spec([{"continue": [{"run": "page", "result": "last"}]}], groups=[story.key]))
        expected.append(["last"])
    callback = JOB_DEFAULTS | story.spec([{"inputs": True}], depends=[[f"group:{story.key}", ["success"]]], retries=100)
    jobs = [result["id"] for result in story.request("POST", "/v1/jobs", {"jobs": [*members, callback]})["results"]]
    story.jobs.update(jobs)

    (inputs,) = story.result(jobs[-1])
    is_complete = sorted(inputs, key=str) == expected
    story.expect(Promise.COMPLETE_CALLBACKS, is_complete, f"the callback received {inputs} of {expected}")
    story.expect(Promise.NO_LOST_JOBS, set(map(int, _effects(story))) == set(numbers), "a command succeeded without running")


def archived_member(story: Story) -> None:
    """A member is archived before the rest of its batch is submitted."""
    member = _command(story, "echo 1 >$RAFTQ_RESULT_FILE") | {"groups": [story.key], "queue": COMMAND_QUEUE}
    first = story.submit(member)
    story.result(first)
    story.request("POST", "/v1/jobs/bulk", {"do": "archive", "select": {"ids": [first]}}, story.deployment.admin_api)
    story.deployment.coverage.reach(Situation.ARCHIVED_MEMBER)

    story.submit(member)
    callback = story.submit(story.spec([{"inputs": True}], depends=[[f"group:{story.key}", ["success"]]], retries=100))

    (inputs,) = story.result(callback)
    story.expect(Promise.COMPLETE_CALLBACKS, inputs == [1, 1], f"the callback received {inputs} of two results")


def canceled_command(story: Story) -> None:
    """A cancellation races with the start of a command."""
    job = story.submit(_command(story, "echo ran >>$EFFECTS") | {"delay_ms": story.random.randrange(300)})
    story.hesitate(0.2)
    response = story.request("POST", "/v1/jobs/bulk", {"do": "cancel", "select": {"ids": [job]}})
    view = story.job(job)

    # This gives a wrongly started command the time to have its effect.
    story.result(story.submit(_command(story, "true") | {"queue": view["queue"], "delay_ms": 300}))
    if not response["changed"]:
        story.result(job)
    elif view["status"] == "canceled" and not view["attempts"]:
        story.expect(Promise.FINAL_CANCELLATION, not _effects(story), "the command ran after its cancellation")


def late_job(story: Story) -> None:
    """A start deadline races with the claim of a command, and passes for a client's job that no worker serves."""
    expire_ms = story.random.randrange(600)
    unserved = story.call("submit", job={"kind": "unserved", "queue": COMMAND_QUEUE, "args": None, "expire_ms": expire_ms})["job"]
    story.jobs.add(unserved)
    job = story.submit(_command(story, "echo ran >>$EFFECTS") | {"delay_ms": story.random.randrange(300), "expire_ms": expire_ms})

    story.finished(unserved)
    view = story.job(unserved)
    story.expect(Promise.START_DEADLINES, view["fail_reason"] == "expired", f"the job failed with {view['fail_reason']}")
    story.expect(Promise.START_DEADLINES, view["failed_at"] >= view["received_at"] + expire_ms, "the job expired early")

    story.finished(job)
    view = story.job(job)
    claimed_at = view["ops"][0]["started_at"]
    if claimed_at is None:
        story.expect(Promise.START_DEADLINES, not _effects(story), "an expired command ran")
    else:
        story.expect(Promise.START_DEADLINES, claimed_at < view["received_at"] + expire_ms, "a worker claimed the job too late")

    if view["status"] != "success":
        story.request("PATCH", f"/v1/jobs/{job}", {"expire_ms": None})
        story.request("POST", f"/v1/jobs/{job}/retry", {})
        story.result(job)


def schedule(story: Story) -> None:
    """Deploys create, change and remove a schedule."""
    operator = story.deployment.operator_api

    def deploy(schedules: Json) -> None:
        story.request("PUT", f"/v1/applications/{story.key}", {"schedules": schedules, "prune": True}, operator)

    def runs() -> set[int]:
        return {job["id"] for job in operator.pages("/v1/jobs", "jobs", name=story.key, archived="true")}

    spec = _command(story, "echo $RAFTQ_SCHEDULED_AT $RAFTQ_JOB_ID >>$EFFECTS") | {"name": story.key}
    for version in range(2):
        deploy({story.key: {"every_ms": 1000, "spec": spec | {"comment": f"version {version}"}}})
        earlier = runs()
        any(runs() - earlier for _ in story.polls("the schedule to submit a job"))
        story.hesitate(1.5)
    deploy({})

    jobs = runs()
    story.jobs.update(jobs)
    story.until("every run's effect", lambda: jobs <= {int(line.split()[1]) for line in _effects(story)})
    story.hesitate(2)
    times = sorted(line.split()[0] for line in set(_effects(story)))
    story.expect(Promise.SCHEDULED_ONCE, len(set(times)) == len(times), f"jobs ran for the occurrences {times}")
    story.expect(Promise.SCHEDULED_ONCE, runs() == jobs, "a removed schedule submitted a job")


def _command(story: Story, script: str) -> Json:
    queue = story.random.choice([POOL_QUEUE, COMMAND_QUEUE])
    return JOB_DEFAULTS | {"shell": script, "queue": queue, "cwd": "/", "env": {"EFFECTS": story.gate("effects")}}


def _effects(story: Story) -> list[str]:
    path = Path(story.gate("effects"))
    return path.read_text().splitlines() if path.exists() else []
