"""A job runs again exactly if its inputs have changed, and it reads the current jobs in their places."""

import json
import random

import pytest

from chaos.harness.terminal import finish
from chaos.promises import Promise
from runner.polling import until

CASES = 2
STEPS = 8


def work(terminal, failing=()):
    """Runs the queue's jobs, and returns the results by payload. A result is a job's payload and its inputs' results."""
    results = {}
    while grants := terminal.worker_api.call("POST", "/v1/claim", terminal.claim(100))["jobs"]:
        for grant in grants:
            payload = grant["op"]["args"]
            inputs = terminal.worker_api.pages(f"/v1/jobs/{grant['job']['id']}/inputs", "results", lease=grant["lease"])
            result = [payload, *sorted(entry.get("result") or ["missing"] for entry in inputs)]
            assert payload not in results, terminal.take_transcript()

            results[payload] = result
            if payload in failing:
                end(terminal, grant, outcome="failure", exit_code=1)
            else:
                end(terminal, grant, outcome="success", result=result)
    return results


def end(terminal, grant, **fields):
    response = terminal.worker_api.call("POST", "/v1/leases", {"items": [finish(grant, **fields)]})
    assert response["results"][0]["ok"], response


def job(terminal, payload, inputs=(), **fields):
    depends = [[other, ["success"]] for other in inputs]
    return {"queue": terminal.name, "kind": terminal.name, "args": payload, "depends": depends, **fields}


def random_graph(choices, size):
    return [sorted(choices.sample(range(step), min(step, choices.randint(0, 2)))) for step in range(size)]


def pipeline(terminal, graph, payloads):
    return [job(terminal, payloads[step], [other - step for other in inputs]) for step, inputs in enumerate(graph)]


def evaluate(graph, payloads):
    results = []
    for payload, inputs in zip(payloads, graph, strict=True):
        results.append([payload, *sorted(results[other] for other in inputs)])
    return dict(zip(payloads, results, strict=True))


def test_resubmit_edited_pipeline_runs_exactly_what_lies_downstream(terminal, verdict, seed, repetitions):
    for case in range(CASES * repetitions):
        choices = random.Random(f"{seed}.{case}")
        size = STEPS * (10 if case == 0 else 1)
        graph = random_graph(choices, size)
        payloads = [f"step {step}" for step in range(size)]
        terminal.start_over()

        before = {}
        for version in range(4):
            # The last submission changes nothing.
            if version < 3:
                payloads[choices.randrange(size // 2)] += f", edit {version}"
            terminal.submit_as_planned(
                pipeline(terminal, graph, payloads), "--once", "--per-request", str(choices.choice([3, 1000]))
            )

            after = evaluate(graph, payloads)
            downstream = {payload: result for payload, result in after.items() if before.get(payload) != result}
            verdict.compare(Promise.CURRENT_INPUTS, {"expected": downstream, "ran": work(terminal)}, terminal.take_transcript())
            before = after


def named_pipeline(terminal, graph, payloads):
    return [spec | {"as": f"step{step}"} for step, spec in enumerate(pipeline(terminal, graph, payloads))]


@pytest.mark.parametrize("flag", ["--once", "--key=as"])
def test_resubmit_while_jobs_continue_runs_each_part_once(terminal, verdict, seed, flag):
    graph = [*random_graph(random.Random(seed), 3), [2]]
    payloads = [f"step {step}" for step in range(len(graph))]
    specs = named_pipeline(terminal, graph, payloads)
    expected = sorted([*payloads, *(f"{payload}, rest" for payload in payloads)])

    ran = []
    terminal.submit_as_planned(specs, flag)
    while len(ran) <= len(expected) and (grants := terminal.worker_api.call("POST", "/v1/claim", terminal.claim(100))["jobs"]):
        for grant in grants:
            payload = grant["op"]["args"]
            ran.append(payload)
            fields = {"continue_as": job(terminal, f"{payload}, rest")} if payload in payloads else {}
            end(terminal, grant, outcome="success", **fields)
        terminal.submit_as_planned(specs, flag)
    verdict.compare(Promise.CURRENT_INPUTS, {"expected": expected, "ran": sorted(ran)}, terminal.take_transcript())


@pytest.mark.parametrize("flag", ["--once", "--key=as"])
def test_dry_run_after_holds_failures_and_edits_prints_the_real_plan(terminal, seed, repetitions, flag):
    for case in range(repetitions):
        choices = random.Random(f"{seed}.{case}")
        graph = [[], *([choices.randrange(step)] for step in range(1, STEPS))]
        payloads = [f"step {step}" for step in range(STEPS)]
        terminal.start_over()
        terminal.submit_list(named_pipeline(terminal, graph, payloads), flag)

        blocked = terminal.api.pages("/v1/jobs", "jobs", group=terminal.name, status="blocked")
        terminal.run("hold", str(choices.choice(blocked)["id"]))
        for change in choices.sample(["edit", "drop an input", "none"], 3):
            work(terminal, failing={choices.choice(payloads[:2])})
            if change == "edit":
                payloads[0] += ", edited"
            elif change == "drop an input":
                graph[choices.randrange(1, STEPS // 2)] = []
            terminal.submit_as_planned(named_pipeline(terminal, graph, payloads), flag)
        terminal.take_transcript()


def test_rerun_around_callback_gives_each_copy_the_inputs_of_its_original(terminal, verdict, seed, repetitions):
    payloads = ["row", "merge", "report", "mail"]
    expected = evaluate([[], [0], [1], [2]], payloads)
    choices = random.Random(seed)
    cases = [(None, {1}), (None, {1, 2}), ("mail", {1, 2, 3}), ("report", {1, 2}), ("merge", {1, 2})]
    for failing, selected in cases * repetitions:
        blocks_member = failing in ("merge", "report")
        terminal.start_over()
        inputs = [[], [f"group:{terminal.name}"], [-1], [-1]]
        ids = terminal.api.submit([job(terminal, *step, groups=[terminal.name]) for step in zip(payloads, inputs, strict=True)])
        results = work(terminal, {failing})

        # The callback's copy would wait for a member that a failure blocks, so only a retry is accepted.
        copied = sorted(selected | {choices.randrange(2)})
        terminal.run("rerun", *(str(ids[step]) for step in copied), exit_codes=(1,) if blocks_member else (0,))
        if blocks_member:
            terminal.run("retry", str(ids[payloads.index(failing)]))

        repeated = work(terminal)
        assert payloads[max(selected)] in repeated, terminal.take_transcript()
        verdict.compare(Promise.CURRENT_INPUTS, {"expected": expected, "read": results | repeated}, terminal.take_transcript())


def test_resubmit_callback_runs_it_only_after_its_batch_has_changed(terminal, verdict, seed, repetitions):
    for case in range(CASES * repetitions):
        changes = ["none", "extend", "rerun", "extend while waiting", "extend while running"]
        random.Random(f"{seed}.{case}").shuffle(changes)
        terminal.start_over()

        rows = []
        for change in ["extend", *changes, "none"]:
            running = change_batch(terminal, rows, change)
            submit_script(terminal, rows)
            early = work(terminal) if running else {}
            for grant in running:
                end(terminal, grant, outcome="success", result=["stale"])

            report = work(terminal).get("report")
            expected = None if change == "none" else ["report", ["merge", *sorted([row] for row in rows)]]
            outcomes = {change: (expected, False), "report and overlap": (report, "merge" in early)}
            verdict.compare(Promise.CURRENT_INPUTS, outcomes, terminal.take_transcript())


def submit_script(terminal, rows):
    specs = [job(terminal, row, unique=f"{terminal.name} {row}", groups=[terminal.name]) for row in rows]
    members = [terminal.api.submit([spec], once=True, revisions=["1"])[0] for spec in specs]

    # The CLI derives these keys. A key that the user wrote would run only once.
    dependency = f"group:{terminal.name}"
    for payload in ("merge", "report"):
        dependency = int(terminal.run("submit", "--once", "--file", "-", stdin=json.dumps(job(terminal, payload, [dependency]))))
    return members


def change_batch(terminal, rows, change):
    """Returns the grants that it leaves running."""
    running = []
    if change == "rerun":
        terminal.run("rerun", str(submit_script(terminal, rows)[0]))
    if change.startswith("extend while"):
        rows.append(f"row {len(rows)}")
        submit_script(terminal, rows)
    if change == "extend while running":
        for grant in terminal.worker_api.call("POST", "/v1/claim", terminal.claim(1))["jobs"]:
            end(terminal, grant, outcome="success", result=[rows[-1]])
        running = terminal.worker_api.call("POST", "/v1/claim", terminal.claim(1))["jobs"]
    if change.startswith("extend"):
        rows.append(f"row {len(rows)}")
    return running


def test_rerun_by_selection_repairs_dependents_and_copies_each_place_once(terminal, verdict, seed, repetitions):
    for case in range(CASES * repetitions):
        choices = random.Random(f"{seed}.{case}")
        graph = random_graph(choices, STEPS)
        payloads = [f"step {step}" for step in range(STEPS)]
        terminal.start_over()
        terminal.api.submit(pipeline(terminal, graph, payloads))

        failing = {choices.choice(payloads[: STEPS // 2])}
        repaired = work(terminal, failing)
        for still_failing in (failing, ()):
            terminal.run("rerun", "--queue", terminal.name, "--state", "failed", "--yes")
            repaired |= work(terminal, still_failing)

        terminal.run("rerun", "--queue", terminal.name, "--yes")
        outcomes = {"expected": evaluate(graph, payloads), "repaired": repaired, "repeated": work(terminal)}
        verdict.compare(Promise.CURRENT_INPUTS, outcomes, terminal.take_transcript())


def test_retention_spares_inputs_until_their_reader_has_ended(node, terminal, verdict):
    def stored_jobs():
        return {entry["id"] for entry in terminal.api.pages("/v1/jobs", "jobs", queue=terminal.name, archived="true")}

    graph = [[], [], [0, 1], []]
    payloads = ["early", "late", "total", "unread"]
    _, late, _, unread = terminal.api.submit(pipeline(terminal, graph, payloads))
    results = work(terminal, failing={"late"})
    node.administer("queue", "set", terminal.name, "--delete-after", "1s")
    until("retention to pass the first input", lambda: unread not in stored_jobs())

    terminal.run("retry", str(late))
    outcomes = {"expected": evaluate(graph, payloads), "read": results | work(terminal)}
    verdict.compare(Promise.CURRENT_INPUTS, outcomes, json.dumps(graph))
    until("retention to delete the inputs", lambda: not stored_jobs())
