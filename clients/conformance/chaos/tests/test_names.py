"""A name means the same jobs to every route and command, whether a job is archived, replaced, continued, deleted or hidden."""

import json
import re
import shlex
from contextlib import closing
from string import Template
from typing import NamedTuple

import pytest

from chaos.harness.api import Api, Rejected
from chaos.harness.job_commands import COMMANDS, EXEMPTIONS, Role, cli_help, commands_that_take_jobs
from chaos.harness.job_set import CONDITIONS, ERROR, FINISHED_CONDITIONS, FIRST_PAGE, LATER_PAGE, RESULT, JobSet
from chaos.harness.terminal import Terminal

ANY_EXIT_CODE = tuple(range(10))
#: These commands reach archived jobs by selection only on request.
SPARING_ARCHIVE = ("changeJobs delete", "raftq archive", "changeJobs archive", "raftq list")


class Outcome(NamedTuple):
    is_success: bool
    output: str
    notes: str = ""

    def summary(self):
        """What a user learns, apart from IDs and times."""
        text = self.output + self.notes
        return {"is_success": self.is_success, "shows": [fact for fact in (RESULT, ERROR) if fact in text]}


def names(*roles, having=""):
    return [name for name, command in COMMANDS.items() if command.role in (roles or Role) and re.search(having, command.template)]


def invoke(job_set, name, *, jobs=(), selector="group", options=(), reader=None):
    """Runs the command on these jobs, or else on the set's group or queue."""
    template = COMMANDS[name].template
    flags = f"--{selector} {job_set.name}"
    selection = json.dumps({"ids": list(jobs)} if jobs else {selector: job_set.name})
    if template.startswith("raftq"):
        selection = " ".join(map(str, jobs)) or flags
        # A state narrows a selection, but the IDs say everything.
        template = template.replace(" --state failed", "") if jobs else template
    values = {"id": jobs[0] if jobs else None, "jobs": selection, "selection": flags, "group": job_set.name, "reader": reader}
    line = Template(template).substitute(values)

    user = job_set.user
    if line.startswith("raftq"):
        output = user.run(*shlex.split(line)[1:], *options, exit_codes=ANY_EXIT_CODE)
        return Outcome(user.last_exit_code == 0, output, user.last_notes)

    method, path, *body = line.split(" ", 2)
    body = json.loads(body[0]) | {option.removeprefix("--").replace("-", "_"): True for option in options} if body else None
    try:
        response = user.api.call(method, path, body)
    except Rejected as rejection:
        return Outcome(False, "", str(rejection))
    # A response for several jobs reports a failure for each job.
    output = json.dumps(response)
    return Outcome(not re.search(r'"ok": false|"missing": true|"deleted": [1-9]', output), output)


#: Hiding jobs from `raftq list` is the purpose of archiving.
SELECTING_FINISHED_JOBS = [
    name for name in names(having=r"^raftq (?!list).*\$(jobs|selection)") if COMMANDS[name].condition in FINISHED_CONDITIONS
]


@pytest.fixture(scope="module")
def admin(node):
    with closing(Api(node, node.admin_token_file)) as api:
        yield api


@pytest.fixture(scope="module")
def colleague(node):
    with closing(Api(node, node.token_file("colleague", "submit"))) as api:
        yield api


@pytest.fixture(scope="module")
def new_job_set(node, admin, tmp_path_factory):
    with closing(Terminal(node, tmp_path_factory.mktemp("names"))) as user:
        yield lambda: JobSet(user, admin)


def test_every_command_that_takes_jobs_is_classified():
    classified = [*COMMANDS, *(name for names in EXEMPTIONS.values() for name in names)]

    assert sorted(classified) == sorted(commands_that_take_jobs())


@pytest.mark.parametrize("name", names(Role.CHANGES_WORKFLOW))
def test_change_of_first_job_changes_the_latest_continuation(new_job_set, name):
    def change(position):
        job_set = new_job_set()
        chain = job_set.add_workflow(COMMANDS[name].condition)
        before = (job_set.snapshot(), [])
        outcome = invoke(job_set, name, jobs=[chain[position]])

        after = (job_set.snapshot(), job_set.unread_signals(chain[-1]))
        assert outcome.is_success, outcome
        assert after != before, outcome
        return after

    assert change(0) == change(-1)


@pytest.mark.parametrize("name", names(Role.READS_WORKFLOW))
def test_outcome_of_continued_workflow_is_that_of_a_plain_job(new_job_set, name):
    def read(add):
        job_set = new_job_set()
        job = add(job_set, COMMANDS[name].condition)
        return invoke(job_set, name, jobs=[job], reader=job_set.add_reader(job)).summary()

    def add_workflow_without_middle(job_set, condition):
        first, middle, _ = job_set.add_workflow(condition)
        job_set.delete(middle)
        return first

    assert read(add_workflow_without_middle) == read(JobSet.add)


@pytest.mark.parametrize("name", names(Role.READS_JOB))
def test_first_job_of_a_workflow_stays_readable(new_job_set, name):
    job_set = new_job_set()
    first, *_ = job_set.add_workflow("succeeded")

    outcome = invoke(job_set, name, jobs=[first])

    assert outcome.is_success, outcome
    assert LATER_PAGE not in outcome.output


@pytest.mark.parametrize("name", names(Role.CHANGES_JOB))
def test_removal_of_first_job_leaves_its_continuations(new_job_set, name):
    job_set = new_job_set()
    first, *_ = job_set.add_workflow("waiting")
    before = job_set.snapshot("archived")

    outcome = invoke(job_set, name, jobs=[first])

    after = job_set.snapshot("archived")
    assert after != before, outcome
    assert after[-2:] == before[-2:]
    if "delete" in name:
        assert re.search("goes on|latest_continuation|continued_workflows", outcome.output + outcome.notes), outcome


@pytest.mark.parametrize(
    ("name", "selector"),
    [(name, "id") for name in names(Role.RERUNS_WORKFLOW)] + [("raftq rerun", "group"), ("raftq rerun", "queue")],
)
def test_rerun_of_workflow_starts_once_from_its_first_spec(new_job_set, name, selector):
    job_set = new_job_set()
    chain = job_set.add_workflow("succeeded")

    outcome = invoke(job_set, name, jobs=chain[:1] if selector == "id" else (), selector=selector)

    assert [job["args"] for job in job_set.snapshot()[len(chain) :]] == [FIRST_PAGE], outcome


@pytest.mark.parametrize(
    ("name", "selector"),
    [(name, "id") for name in names()] + [(name, "group") for name in names(having=r"\$jobs") if name not in SPARING_ARCHIVE],
)
def test_archiving_changes_no_outcome(new_job_set, name, selector):
    condition = COMMANDS[name].condition

    def run(*, archives):
        job_set = new_job_set()
        job = job_set.add(condition if condition in FINISHED_CONDITIONS else "failed")
        reader = job_set.add_reader(job)
        if archives:
            job_set.archive(job)
        outcome = invoke(job_set, name, jobs=[job] if selector == "id" else (), reader=reader)
        return outcome.summary(), job_set.snapshot()

    assert run(archives=True) == run(archives=False)


@pytest.mark.parametrize("name", SELECTING_FINISHED_JOBS)
def test_command_that_skips_archived_jobs_counts_the_visible_ones(new_job_set, colleague, name):
    def run(*options, archives):
        job_set = new_job_set()
        for submitter in (None, None, colleague):
            job = job_set.add(COMMANDS[name].condition, submitter)
            if archives:
                job_set.archive(job)
        outcome = invoke(job_set, name, selector="queue", options=options)
        return (outcome.summary(), job_set.snapshot()), outcome.notes

    expected, _ = run(archives=False)
    found, notes = run(archives=True)

    if found != expected:
        assert re.search(r"\b2 archived jobs.*--archived", notes), (found, expected)
        assert run("--archived", archives=True)[0] == expected


@pytest.mark.parametrize("name", names(having=r"\$(id|jobs|reader)"))
def test_deleted_job_causes_an_error(new_job_set, name):
    job_set = new_job_set()
    job = job_set.add("succeeded")
    reader = job_set.add_reader(job)
    job_set.delete(job)

    outcome = invoke(job_set, name, jobs=[job], reader=reader)

    assert not outcome.is_success, outcome
    assert job_set.snapshot() == []


@pytest.mark.parametrize("name", names(having=r"\$(id|jobs|selection|group)"))
def test_hidden_job_is_neither_changed_nor_revealed(new_job_set, colleague, name):
    job_set = new_job_set()
    job = job_set.add(COMMANDS[name].condition, colleague)
    before = job_set.snapshot("version")

    outcomes = [invoke(job_set, name, jobs=[job])]
    if re.search(r"\$(id|jobs)", COMMANDS[name].template):
        assert not outcomes[0].is_success, outcomes
    if "$jobs" in COMMANDS[name].template:
        outcomes.append(invoke(job_set, name, selector="queue"))

    assert not re.search(f"{FIRST_PAGE}|{RESULT}|{ERROR}", str(outcomes))
    assert job_set.snapshot("version") == before


def add_every_kind_of_job(job_set, colleague):
    """Returns the IDs that a user might know."""
    jobs = [job_set.add(condition) for condition in CONDITIONS]
    jobs += [job_set.add_workflow(condition)[0] for condition in ("on_hold", "buried", "succeeded")]
    jobs += job_set.add_workflow("waiting")
    jobs += [*job_set.add_replaced(), job_set.add("buried", colleague)]

    archived, deleted = job_set.add("failed"), job_set.add("failed")
    job_set.archive(archived)
    job_set.delete(deleted)
    return [*jobs, archived, deleted]


@pytest.mark.parametrize(
    "name", [name for name in COMMANDS if name.startswith("changeJobs") or "--dry-run" in cli_help().get(name, "")]
)
def test_dry_run_predicts_the_real_run(new_job_set, colleague, name, seed):
    job_set = new_job_set()
    jobs = add_every_kind_of_job(job_set, colleague)
    # Each selection meets what the earlier ones have left, so their order varies.
    selections = [{"jobs": jobs}, {"selector": "group"}, {"selector": "queue"}]
    first = (seed + list(COMMANDS).index(name)) % len(selections)

    changes = 0
    for selection in selections[first:] + selections[:first]:
        before = job_set.snapshot("version")
        options = ["--json"] if name.startswith("raftq") else []
        prediction = invoke(job_set, name, options=[*options, "--dry-run"], **selection)
        assert job_set.snapshot("version") == before

        outcome = invoke(job_set, name, options=options, **selection)
        changed = count_changes(outcome)
        assert json.loads(prediction.output)["would_change"] == changed, (selection, prediction, outcome)
        changes += changed
    assert changes > 0


def count_changes(outcome):
    response = json.loads(outcome.output)
    if "changed" in response:
        return response["changed"]
    return sum(result["ok"] and result.get("changed", True) for result in response["results"])


def test_submission_with_key_of_hidden_failed_job_is_rejected(new_job_set, colleague):
    job_set = new_job_set()
    holder = job_set.add("buried", colleague, unique=job_set.name)

    with pytest.raises(Rejected, match=f"job {holder} has it and has failed"):
        job_set.user.api.call("POST", "/v1/jobs", {"kind": "page", "args": FIRST_PAGE, "unique": job_set.name})
