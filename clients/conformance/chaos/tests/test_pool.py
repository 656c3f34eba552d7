"""The pool restarts a long command only after a warning, and accounts for every run."""

import random
import subprocess
from contextlib import closing

from joined_cluster import JoinedCluster

from chaos.harness.terminal import Terminal
from chaos.promises import Promise
from runner.polling import PATIENCE_S, until

# Saving takes longer than the two seconds that a job without a grace period gets.
COMMAND = "trap 'sleep 2.5; echo saved; exit 1' TERM; echo lease $RAFTQ_LEASE; echo $RAFTQ_LEASE >> starts; sleep 600 & wait"
SUBMISSIONS = [
    ("submit", "--delay", "1h"),
    ("submit", "--delay", "1h", "--array", "1-2"),
    ("schedule", "add", "nightly", "--replace", "--every", "24h"),
]
LONG_OPTIONS = [("--lease", "1h"), ("--time", "8h")]


def operate(cluster, *arguments):
    is_submission = arguments[0] == "submit"
    environment = cluster.client_environment(cluster.token_file("user", "submit") if is_submission else cluster.admin_token_file)
    return subprocess.run([cluster.program, *arguments], env=environment, capture_output=True, text=True)


def transfer(cluster):
    """The request ends before the command does."""
    operate(cluster, "--timeout", "2s", "cluster", "transfer")


def stop(cluster):
    leader = cluster.processes.pop(cluster.leader())
    leader.terminate()
    leader.wait(PATIENCE_S)


def freeze(cluster):
    cluster.freeze(cluster.leader())


def kill(cluster):
    cluster.kill(cluster.leader())


def transfer_now(cluster):
    result = operate(cluster, "cluster", "transfer", "--now")
    assert result.returncode == 0, result.stderr


def transfer_now_impatiently(cluster):
    """The request's time runs out while the command is stopping."""
    operate(cluster, "--timeout", "1900ms", "cluster", "transfer", "--now")


def check_warnings(cluster, verdict, long):
    for queue, options in [("default", long), ("default", ()), ("training", long)]:
        for action in SUBMISSIONS:
            result = operate(cluster, *action, "--queue", queue, *options, "--", "true")
            assert result.returncode == 0, result.stderr

            has_warned = "built-in pool" in result.stdout + result.stderr
            outcomes = {"should warn": queue == "default" and bool(options), "warned": has_warned}
            verdict.compare(Promise.VISIBLE_ATTEMPTS, outcomes, str(result))


def test_long_pool_command_accounts_for_every_run(tmp_path, verdict, seed, soak_s):
    choices = random.Random(seed)
    # The other events each take up to ten seconds.
    events = [transfer, transfer_now_impatiently, *([transfer_now, stop, freeze, kill] if soak_s else [])]
    choices.shuffle(events)

    with JoinedCluster(tmp_path / "c") as cluster, closing(Terminal(cluster, tmp_path)) as terminal:
        cluster.start_pool(1)
        check_warnings(cluster, verdict, choices.choice(LONG_OPTIONS))

        starts = terminal.directory / "starts"
        starts.touch()
        job = terminal.run("submit", "--grace", "2m", "--shell", COMMAND).strip()
        until("the first run", starts.read_text)

        for event in events:
            before = starts.read_text().split()
            old_leader = cluster.leader()
            event(cluster)
            until("the next run", lambda before=before: starts.read_text().split() != before)
            cluster.start()

            history = terminal.api.get(f"/v1/jobs/{job}")["ops"][0]["history"]
            (run,) = (run for run in history if str(run["lease"]) == before[-1])
            expected = {"number": len(before), "has a reason": True}
            found = {
                "number": run.get("run"),
                "has a reason": run["fail_reason"] == "lost_contact" or "because" in str(run["error"]),
            }

            if event not in (freeze, kill):
                expected |= {"restarts": 1, "has moved": True}
                found |= {"restarts": len(starts.read_text().split()) - len(before), "has moved": cluster.leader() != old_leader}

            # A dead node takes the output with it.
            if run["fail_reason"] != "lost_contact":
                expected["output"] = f"lease {before[-1]}\n" + ("saved\n" if event in (transfer, stop) else "")
                found["output"] = terminal.run("logs", job, "--stdout", "--run", str(len(before)), exit_codes=(0, 1, 2))
            verdict.compare(Promise.VISIBLE_ATTEMPTS, {"expected": expected, event.__name__: found}, str(history))
