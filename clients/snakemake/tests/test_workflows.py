"""Workflows that the real Snakemake runs on a real cluster."""

import shutil
import signal
from contextlib import ExitStack, closing
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from runner.messages import Request, Response, distinct, is_submission
from runner.polling import until
from runner.scenario import create_cluster
from workflow import Workflow

TRIVIAL_WORKFLOW = """
    rule create:
        output: "created"
        shell: "touch {output}"
"""


def polled_ids(request: Request) -> list[str]:
    return [job for ids in parse_qs(urlsplit(request.target).query).get("ids", []) for job in ids.split(",")]


def test_workflow_with_killed_leader_runs_each_job_once(workflow: Workflow) -> None:
    workflow.start(
        """
        envvars: "GREETING"

        rule combine:
            input: expand("part{n}", n=[1, 2])
            output: "combined"
            shell: "cat {input} > {output}"

        rule part:
            output: "part{n}"
            log: "part{n}.log"
            priority: 50
            threads: 2
            resources: mem_mb=300, runtime=5, raftq_queue="large"
            shell:
                "echo run >> runs{wildcards.n}; until [ -e release ]; do sleep 0.1; done; "
                "echo $GREETING {wildcards.n} ${{SECRET:-private}} > {output}"
        """,
        GREETING="it's $here",
        SECRET="leaked",
    )
    workflow.wait_for_file("runs1")
    workflow.wait_for_file("runs2")
    until("a status check for both jobs", lambda: workflow.proxy.requests(lambda request: len(polled_ids(request)) == 2))
    workflow.cluster.kill(workflow.cluster.leader())
    (workflow.directory / "release").touch()

    assert workflow.wait() == 0
    assert (workflow.directory / "combined").read_text() == "it's $here 1 private\nit's $here 2 private\n"
    assert [(workflow.directory / name).read_text() for name in ("runs1", "runs2")] == ["run\n"] * 2

    jobs = workflow.jobs()
    assert [(job["name"], job["queue"]) for job in jobs] == [("part", "large"), ("part", "large"), ("combine", "default")]
    assert {"cores": 2, "ram_mb": 300, "time_s": 300}.items() <= jobs[0]["needs"].items()
    assert [job["ops"][0]["priority"] for job in jobs] == [-50, -50, 0]
    assert {"wildcards": {"n": "2"}, "log": ["part2.log"]} in [job["meta"] for job in jobs]
    assert not list(workflow.directory.glob(".snakemake/*/raftq/*"))
    assert len({tuple(job["groups"]) for job in jobs}) == 1
    assert [len(request.jobs) for request in distinct(workflow.proxy.requests(is_submission))] == [2, 1]


def test_workflow_with_failing_jobs_shows_each_cause(workflow: Workflow) -> None:
    # The shell computes the numbers, so they can reach the log only through the commands' standard error.
    workflow.start(
        """
        rule all:
            input: "single", "grouped", "trained", "misrouted"

        rule single:
            output: "single"
            shell: "echo bad input in line $((40 + 2)) >&2; echo partial > {output}; kill -KILL $PPID"

        rule first:
            output: "first"
            group: "pair"
            shell: "touch {output}"

        rule grouped:
            input: "first"
            output: "grouped"
            group: "pair"
            shell: "echo bad input in line $((40 + 3)) >&2; exit 3"

        rule train:
            output: "trained"
            resources: gpu="many"
            shell: "touch {output}"

        rule misroute:
            output: "misrouted"
            resources: raftq_queue="no spaces"
            shell: "touch {output}"
        """,
        "--keep-going",
    )
    assert workflow.wait() == 1
    log = workflow.log()
    assert "Reason: exit_nonzero" in log
    assert "bad input in line 42" in log
    assert "bad input in line 43" in log
    assert "cannot submit train: invalid gpu 'many'" in log
    assert "cannot submit misroute: " in log
    assert [job["status"] for job in workflow.jobs()] == ["error", "error"]
    assert not (workflow.directory / "single").exists()
    assert sorted(member["rule"] for job in workflow.jobs() for member in job["meta"].get("jobs", ())) == ["first", "grouped"]


def test_workflow_with_gpu_rule_gets_devices(workflow: Workflow) -> None:
    workflow.start(
        """
        rule train:
            output: "devices"
            resources: gpu=2
            shell: "echo $CUDA_VISIBLE_DEVICES > {output}"
        """,
        "--prioritize",
        "devices",
    )

    assert workflow.wait() == 0
    assert workflow.jobs()[0]["ops"][0]["priority"] == -1_000_000_000
    assert (workflow.directory / "devices").read_text() == "3,5\n"
    assert [job["resources"] for job in workflow.jobs()] == [{"gpu": 2}]


def test_workflow_with_oversized_job_explains_wait_and_fails_after_deletion(workflow: Workflow) -> None:
    workflow.start(
        """
        rule huge:
            output: "huge"
            threads: 64
            shell: "touch {output}"
        """,
        # Early releases of Snakemake 9 otherwise limit the threads to this machine's cores.
        "--cores=64",
    )

    job, reason = workflow.wait_for_log(r"raftq job (\d+) \(huge\) is waiting: (.+)\n").groups()
    assert "64" in reason

    workflow.cluster.request("DELETE", f"/v1/jobs/{job}", {})
    assert workflow.wait() == 1
    assert f"raftq job {job} was deleted" in workflow.log()


def test_workflow_with_failed_status_checks_continues(workflow: Workflow) -> None:
    outage = workflow.proxy.respond(polled_ids, Response.error(503, "unavailable"))
    workflow.start(
        """
        workdir: "results"

        rule greet:
            output: "greeting"
            shell: "echo $GREETING > {output}"
        """,
        "--raftq-env-inherit",
        GREETING="hello",
    )
    workflow.wait_for_log("cannot check the raftq jobs")
    until("the job to succeed", lambda: [job["status"] for job in workflow.jobs()] == ["success"])
    workflow.cluster.request("POST", f"/v1/jobs/{workflow.jobs()[0]['id']}/archive", {})
    outage.remove()
    assert workflow.wait() == 0
    assert (workflow.directory / "results/greeting").read_text() == "hello\n"


def test_interrupt_during_status_check_cancels_running_job(workflow: Workflow) -> None:
    gate = workflow.proxy.hold(polled_ids)
    workflow.start(
        """
        rule endless:
            output: "never"
            shell: "touch started; while sleep 0.1; do echo running; done"
        """
    )
    workflow.wait_for_file("started")
    gate.wait_for_request()

    workflow.process.send_signal(signal.SIGINT)
    until("the job to be canceled", lambda: [job["status"] for job in workflow.jobs()] == ["canceled"])

    gate.open()
    assert workflow.wait() != 0


def test_run_after_lost_terminal_and_failover_stops_only_the_dead_runs_job_first(workflow: Workflow) -> None:
    # The first job ignores SIGTERM, so it keeps writing for several seconds after the cancellation. Its worker hears of the
    # cancellation when it reports the job's output, long before the next lease renewal.
    snakefile = """
        rule rows:
            output: "rows"
            shell:
                "trap '' TERM; [ -e started ] || while touch started; do echo old | tee -a rows; sleep 0.1; done; "
                "echo new >> rows"

        rule other:
            output: "other"
            shell: "touch other-started; until [ -e release ]; do sleep 0.1; done; touch {output}"
        """
    with closing(Workflow(workflow.cluster, workflow.directory, "live.log")) as live:
        workflow.start(snakefile)
        workflow.wait_for_file("started")
        live.start(snakefile, "other")
        live.wait_for_file("other-started")
        (old,) = workflow.jobs()
        workflow.process.send_signal(signal.SIGHUP)
        assert workflow.wait() == -signal.SIGHUP

        workflow.start(snakefile, "--nolock", "--rerun-incomplete")
        until("the cancellation", lambda: workflow.cluster.request("GET", f"/v1/jobs/{old['id']}")["status"] != "running")
        workflow.cluster.kill(workflow.cluster.leader())
        assert workflow.wait() == 0
        (workflow.directory / "release").touch()
        assert live.wait() == 0

    old, (new,) = workflow.cluster.request("GET", f"/v1/jobs/{old['id']}"), workflow.jobs()
    assert old["status"] == "canceled"
    assert old["ended_at"] <= new["received_at"]
    assert (workflow.directory / "rows").read_text() == "new\n"
    assert not list(workflow.directory.glob(".snakemake/*/raftq/*"))


def test_workflow_with_tls_and_submit_tokens_cancels_only_its_own_users_jobs(tmp_path: Path) -> None:
    with ExitStack() as resources:
        cluster = resources.enter_context(create_cluster(tmp_path, tls=True))
        cluster.require_tokens()
        (tmp_path / "token").write_text(cluster.create_token("pipeline", "submit"))
        workflow = resources.enter_context(closing(Workflow(cluster, tmp_path)))
        options = ["--raftq-server", cluster.addresses[1], "--raftq-ca", str(cluster.ca), "--raftq-token-file", "token"]
        options += ["--raftq-queue", "unserved", "--nolock", "--rerun-incomplete"]

        workflow.start(TRIVIAL_WORKFLOW, *options)
        abandoned = workflow.wait_for_log(r"as raftq job (\d+)")[1]
        workflow.process.kill()
        workflow.wait()

        for roles, error in [("submit", "cannot see whether an earlier run"), ("read,submit", "cannot cancel raftq job")]:
            (tmp_path / "colleague").write_text(cluster.create_token("colleague", roles))
            workflow.start(TRIVIAL_WORKFLOW, *options, "--raftq-token-file", "colleague")
            assert workflow.wait() == 1
            workflow.wait_for_log(f"{error}.*belongs to pipeline")
            assert workflow.jobs() == []

        # The jobs of a dead run are found even without its file.
        shutil.rmtree(tmp_path / ".snakemake")
        workflow.start(TRIVIAL_WORKFLOW, *options)
        workflow.wait_for_log("is waiting")
        assert cluster.request("GET", f"/v1/jobs/{abandoned}")["status"] == "canceled"
        workflow.process.send_signal(signal.SIGINT)
        assert workflow.wait() != 0
        jobs = [(job["status"], job["queue"], job["submitted_by"]) for job in workflow.jobs()]
        assert jobs == [("canceled", "unserved", "pipeline")]


def test_immediate_submit_is_rejected(workflow: Workflow) -> None:
    workflow.start(TRIVIAL_WORKFLOW, "--immediate-submit", "--notemp")
    assert workflow.wait() == 1
    assert "cannot use --immediate-submit with raftq" in workflow.log()
    assert workflow.proxy.requests() == []
