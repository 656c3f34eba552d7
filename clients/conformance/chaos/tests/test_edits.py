"""A pipeline that went through edits, failures and repairs ends like its final form, submitted once."""

import random

from chaos.promises import Promise

#: A command fails for this value, or while the file `outage` exists.
BAD = "bad"
CASES = 6
KEYED = ["--key", "as"]


def run_pipeline(terminal, versions, *options):
    """Each step combines its own version with the files of the two steps before it."""
    names = list(versions)
    specs = []
    for index, (name, version) in enumerate(versions.items()):
        inputs = names[max(index - 2, 0) : index]
        text = f"{name}{version}({''.join(f'$(cat {other})' for other in inputs)})"
        script = f'[ {version} != {BAD} ] && [ ! -e outage ] && echo "{text}" >{name}'
        depends = [[f"@{other}", ["success"]] for other in inputs]
        specs.append({"as": name, "shell": script, "cwd": str(terminal.directory), "depends": depends})

    if options:
        terminal.submit_as_planned(specs, *options)
    else:
        terminal.submit_list(specs)


def edit_pipeline(choices, versions):
    return versions | {choices.choice("abcd"): choices.choice(["0", "1", "2", BAD])}


def run_through_outage(terminal, run, form, repair):
    outage = terminal.directory / "outage"
    outage.touch()
    run(terminal, form, *KEYED)
    terminal.wait_until_idle()
    outage.unlink()

    if terminal.api.get("/v1/jobs", group=terminal.name, state="failed")["jobs"]:
        terminal.run(repair, "--group", terminal.name, "--state", "failed", "--yes")


def outcome_of(terminal, form):
    terminal.wait_until_idle()
    files = {name: path.read_text().strip() for name in sorted(form) if (path := terminal.directory / name).exists()}
    return {"files": files, "results": terminal.results("--group", terminal.name)}


def compare_histories(terminal, choices, run, edit):
    forms = [dict.fromkeys("abc", "0")]
    for _ in range(choices.randint(0, 3)):
        forms.append(edit(choices, forms[-1]))
    if BAD in forms[-1].values():
        forms.append({name: "3" if value == BAD else value for name, value in forms[-1].items()})

    terminal.start_over()
    for form in forms:
        if len(forms) == 1:
            run_through_outage(terminal, run, form, choices.choice(["retry", "rerun"]))
        elif choices.random() < 0.2:
            run_through_outage(terminal, run, form, "retry")
        else:
            run(terminal, form, *KEYED)
        terminal.wait_until_idle()
    edited = outcome_of(terminal, forms[-1])

    terminal.start_over()
    run(terminal, forms[-1])
    direct = outcome_of(terminal, forms[-1])
    assert len(direct["files"]) == len(direct["results"]) == len(forms[-1]), terminal.take_transcript()
    return {"submitted once": direct, "edited": edited}


def test_pipeline_after_edits_and_repairs_equals_final_pipeline(terminal, verdict, seed, repetitions):
    for case in range(CASES * repetitions):
        outcomes = compare_histories(terminal, random.Random(f"{seed}.{case}"), run_pipeline, edit_pipeline)
        verdict.compare(Promise.CONVERGENT_PIPELINES, outcomes, terminal.take_transcript())


def test_pipeline_after_deletion_names_the_flag_that_completes_it(terminal, verdict, seed):
    form = dict.fromkeys("abc", "0")
    run_pipeline(terminal, form, *KEYED)
    outcomes = {"submitted once": outcome_of(terminal, form)}

    choices = random.Random(seed)
    ids = [str(job["id"]) for job in terminal.api.pages("/v1/jobs", "jobs", group=terminal.name)]
    terminal.run("delete", *choices.sample(ids, choices.randint(1, len(ids))))
    run_pipeline(terminal, form, *KEYED)
    assert "--prune" in terminal.last_notes, terminal.take_transcript()

    run_pipeline(terminal, form, *KEYED, "--prune")
    outcomes["in a new batch"] = outcome_of(terminal, form)
    terminal.run("results", "--group", terminal.name)
    verdict.compare(Promise.CONVERGENT_PIPELINES, outcomes, terminal.take_transcript())


def test_dry_run_after_rerun_of_input_plans_the_dependents(terminal):
    source = terminal.run("submit", "--group", terminal.name, "--", "true").strip()
    commands = ["--once", "--depends", source, "--env-inherit", "--commands", "-"]
    table = [
        "--key",
        "id",
        "--group",
        f"{terminal.name}.rows",
        "--depends",
        f"group:{terminal.name}:any",
        "--table",
        "-",
        "--",
        "true",
    ]

    def submit(plan):
        for options, text in ((commands, ":\n"), (table, "id\nrow\n")):
            terminal.run("submit", "--dry-run", *options, stdin=text)
            assert plan in terminal.last_notes, terminal.take_transcript()
            terminal.run("submit", "--wait", *options, stdin=text)

    submit("0 kept, 1 new, 0 replaced")
    terminal.run("rerun", source)
    submit("0 kept, 0 new, 1 replaced")
    submit("1 kept, 0 new, 0 replaced")
