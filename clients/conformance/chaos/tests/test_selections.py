"""Archiving changes no outcome, and a deleted or hidden input causes an error instead of a smaller result."""

from contextlib import closing

import pytest

from chaos.harness.terminal import Terminal, finish


@pytest.mark.parametrize("size", [3, 30])
def test_commands_on_partly_archived_batch_reach_every_member(lifetime, repetitions, size):
    user = lifetime.user
    group = ["--group", user.name]
    (user.directory / "version").write_text("0\n")
    user.run("submit", *group, "--array", f"1-{size}", "--wait", "--shell", "tee $RAFTQ_RESULT_FILE < version")

    for version in map(str, range(1, 2 * repetitions + 1)):
        lifetime.archive_some_jobs()
        lifetime.age()
        assert len(user.run("logs", *group).splitlines()) == size, user.take_transcript()
        assert len(user.results(*group, "--index", f"1-{size}")) == size, user.take_transcript()

        (user.directory / "version").write_text(f"{version}\n")
        user.run("rerun", *group)
        user.wait_until_idle()
        assert user.results(*group) == [version] * size, user.take_transcript()


def test_retry_of_group_repeats_archived_failures_of_only_the_current_batch(terminal):
    submit = ["submit", "--group", terminal.name, "--new-batch", "--on-failure", "finish", "--wait", "--array"]
    for indexes in ("1-2", "1-3"):
        terminal.run(*submit, indexes, "--", "false", exit_codes=(1,))
    terminal.run("archive", "--group", terminal.name)

    counts = terminal.run("retry", "--group", terminal.name, "--state", "failed")

    assert "changed\t3" in counts
    assert "skipped 2 archived jobs" in terminal.last_notes


def test_delete_of_group_includes_its_archived_jobs(terminal):
    terminal.run("submit", "--group", terminal.name, "--wait", "--array", "1-3", "--", "true")
    terminal.run("archive", "--group", terminal.name, "--index", "1-2")

    assert "matched\t3" in terminal.run("delete", "--group", terminal.name)


def test_cancel_of_group_takes_a_colleagues_jobs_only_if_named(node, terminal, tmp_path):
    submit = ["submit", "--group", terminal.name, "--queue", terminal.name, "--", "true"]
    terminal.run(*submit)

    with closing(Terminal(node, tmp_path, node.token_file("operator", "operate"))) as operator:
        operator.run("cancel", "--group", terminal.name, exit_codes=(2,))
        assert f"{terminal.name}@user" in operator.last_notes

        own = operator.run(*submit)
        assert operator.run("list", "--group", terminal.name, "-o", "id") == own
        assert "changed\t1" in operator.run("cancel", "--group", terminal.name)
        assert terminal.run("list", "--group", terminal.name, "-o", "state") == "waiting\n"

        operator.run("delete", "--group", f"{terminal.name}@user")
        assert operator.run("list", "--queue", terminal.name, "-o", "id") == own


def test_rerun_with_deleted_input_runs_but_cannot_read_its_inputs(terminal):
    first, second = (terminal.run("submit", "--", "true").strip() for _ in range(2))
    total = terminal.run("submit", "--wait", "-d", f"{first}:success", "-d", f"{second}:success", "--", "true").strip()
    terminal.run("delete", first)

    copy = terminal.run("rerun", total).strip()
    terminal.run("wait", copy)
    terminal.run("inputs", copy, exit_codes=(1,))

    assert "no result for 1 of 2 jobs" in terminal.last_notes


def test_results_with_hidden_member_fail(lifetime):
    user = lifetime.user
    page = {"kind": "page", "queue": user.name, "groups": [user.name]}
    (first,) = user.api.submit([page])
    callback = user.run("submit", "--depends", f"group:{user.name}:success", "--", "true").strip()

    # The worker submits the next page under its own name, so the user cannot read that job.
    worker = lifetime.colleague
    (grant,) = worker.api.call("POST", "/v1/claim", user.claim(1, worker={"id": worker.name}))["jobs"]
    worker.run("submit", "--group", user.name, "--wait", "--", "true", in_job=first)
    worker.api.call("POST", "/v1/leases", {"items": [finish(grant, outcome="success")]})

    for command in (["inputs", callback], ["results", "--group", user.name]):
        user.run(*command, exit_codes=(1,))
        assert "1 deleted or inaccessible" in user.last_notes


@pytest.mark.parametrize("flag", ["--unique", "--name"])
def test_wait_after_the_job_has_ended_reports_its_outcome(terminal, flag):
    wait = ["wait", flag, terminal.name]
    terminal.run(*wait, exit_codes=(1,))
    assert "no job matches" in terminal.last_notes

    for command, exit_code in (("false", 1), ("true", 0)):
        job = terminal.run("submit", flag, terminal.name, "--on-failure", "finish", "--", command).strip()
        terminal.run(*wait, exit_codes=(exit_code,))
        terminal.run("archive", job)
        assert terminal.run(*wait, exit_codes=(exit_code,)).split()[0] == job
