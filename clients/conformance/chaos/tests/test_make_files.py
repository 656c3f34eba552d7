"""After each change to its files, a script with `--key` runs the same commands as GNU Make, and leaves the same files."""

import json
import os
import random
import subprocess
from pathlib import Path

import pytest

from chaos.harness.clock_node import ClockNode
from chaos.harness.lifetime import Lifetime
from chaos.harness.terminal import Terminal
from chaos.promises import Promise, Verdict

HOUR_MS = 3_600_000
SCRIPTS = ["fit.sh", "check.sh", "merge.sh", "report.sh"]
#: A script's arguments are its target and its prerequisites.
SCRIPT = 'target=$1; shift; echo "$target" >>runs; {{ echo {version}; cat "$@"; }} | cksum >"$target"\n'
MAKEFILE = """
SAMPLES := $(notdir $(wildcard data/*))
all: report $(SAMPLES:=.fit) $(SAMPLES:=.check) merged
report: merged report.sh ; sh report.sh $@ merged
merged: $(sort $(SAMPLES:=.check)) merge.sh ; sh merge.sh $@ $(filter %.check,$^)
%.check: %.fit limits check.sh ; sh check.sh $@ $< limits
%.fit: data/% fit.sh ; sh fit.sh $@ $<
"""


class Project:
    """One directory for raftq and one for Make, which receive the same changes."""

    def __init__(self, user: Terminal, choices: random.Random) -> None:
        user.start_over()
        self.user = user
        self.choices = choices
        self.group = user.name
        self.directory = user.directory
        self.twin = user.directory.with_suffix(".make")
        self.samples: list[str] = []

        for directory in (self.directory, self.twin):
            (directory / "data").mkdir(parents=True)
        self.write("Makefile", MAKEFILE)
        self.write("limits", self.fresh_text())
        for script in SCRIPTS:
            self.write(script, SCRIPT.format(version=self.fresh_text()))
        self.add_sample()
        self.add_sample()

    def fresh_text(self) -> str:
        return f"{self.choices.getrandbits(64):x}"

    def write(self, name: str, text: str) -> None:
        for directory in (self.directory, self.twin):
            (directory / name).write_text(text)

    def delete(self, name: str) -> None:
        for directory in (self.directory, self.twin):
            (directory / name).unlink(missing_ok=True)

    def targets(self) -> list[str]:
        return [*(f"{sample}.{stage}" for sample in self.samples for stage in ("fit", "check")), "merged", "report"]

    def add_sample(self) -> None:
        self.samples.append(f"s{len(self.samples):03}")
        self.write(f"data/{self.samples[-1]}", self.fresh_text())

    def edit_script(self) -> None:
        self.write(self.choices.choice(SCRIPTS), SCRIPT.format(version=self.fresh_text()))

    def change_input(self) -> None:
        self.write(self.choices.choice(["limits", *(f"data/{sample}" for sample in self.samples)]), self.fresh_text())

    def delete_output(self) -> None:
        self.delete(self.choices.choice(self.targets()))

    def submit_samples(self, group: str, exit_codes: tuple[int, ...] = (0,)) -> None:
        lines = []
        for sample in self.samples:
            fit, check = f"{sample}.fit", f"{sample}.check"
            fitting = {"as": fit, "argv": ["sh", "fit.sh", fit, f"data/{sample}"], "inputs": [f"data/{sample}"]}
            checking = {"as": check, "shell": f"sh check.sh {check} {fit} limits", "inputs": [fit, "limits"]}
            lines.append({**fitting, "groups": [group], "outputs": [fit]})
            lines.append({**checking, "groups": [group], "outputs": [check], "depends": [[f"@{fit}", ["success"]]]})

        self.user.directory = self.directory
        flags = ["--key", "as", "--prune", "--per-request", self.choices.choice(["1", "1000"]), "--file", "-"]
        self.user.run("submit", *flags, stdin="\n".join(map(json.dumps, lines)), exit_codes=exit_codes)

    def run_script(self) -> None:
        self.submit_samples(self.group)
        merge = ["--group", f"{self.group}.merge", "--key", "merge", "--depends", f"group:{self.group}:success"]
        merged = self.user.run("submit", *merge, "--output", "merged", "--shell", "sh merge.sh merged *.check").strip()

        table = ["--group", f"{self.group}.report", "--key", "name", "--prune", "--table", "-", "--wait"]
        files = ["--depends", f"{merged}:success", "--input", "merged", "--output", "{name}"]
        self.user.run("submit", *table, *files, "--", "sh", "report.sh", "{name}", "merged", stdin="name\nreport\n")

    def run_make(self, *targets: str) -> None:
        subprocess.run(["make", "--silent", *targets], cwd=self.twin, check=True)
        # Make would miss a change within the same tick of the file system's clock.
        for path in self.twin.rglob("*"):
            os.utime(path, (86_400, 86_400))

    def outcome(self, directory: Path) -> dict[str, object]:
        files = {target: path.read_text() for target in self.targets() if (path := directory / target).exists()}
        return {"commands": sorted((directory / "runs").read_text().split()), "files": files}

    def build_and_compare(self, verdict: Verdict) -> None:
        self.write("runs", "")
        self.run_script()
        self.run_make()
        self.compare(verdict)

    def compare(self, verdict: Verdict) -> None:
        outcomes = {"Make": self.outcome(self.twin), "raftq": self.outcome(self.directory)}
        verdict.compare(Promise.CONVERGENT_PIPELINES, outcomes, self.user.take_transcript())


def skip_hours(lifetime: Lifetime) -> None:
    if isinstance(lifetime.cluster, ClockNode):
        lifetime.cluster.advance(lifetime.choices.choice([7, 30]) * HOUR_MS)


def test_script_after_changes_to_files_runs_what_make_runs(lifetime, verdict, repetitions):
    project = Project(lifetime.user, lifetime.choices)
    project.build_and_compare(verdict)

    changes = [project.edit_script, project.change_input, project.delete_output, project.add_sample]
    for _ in range(repetitions):
        for step in [*([change] for change in changes), lifetime.choices.choices(changes, k=3), []]:
            skip_hours(lifetime)
            for change in step:
                change()
            project.build_and_compare(verdict)


@pytest.mark.parametrize(
    "command",
    ["sh -s s000.fit data/s000 <fit.sh", "cat fit.sh | sh -s s000.fit data/s000", "echo s000.fit data/s000 | xargs sh fit.sh"],
)
def test_edit_script_that_is_run_indirectly_equals_make(terminal, verdict, command):
    project = Project(terminal, random.Random(command))
    for is_edited in (False, False, True, False):
        if is_edited:
            project.write("fit.sh", SCRIPT.format(version="edited"))
        project.write("runs", "")
        terminal.run("submit", "--group", project.group, "--key", "fit", "--wait", "--shell", command)
        project.run_make("s000.fit")
        project.compare(verdict)


def test_job_whose_jobs_have_changed_files_equals_make(terminal, verdict):
    project = Project(terminal, random.Random(0))
    fit = "raftq submit -g $1.fit --key fit --input data --output s000.fit --wait -- sh fit.sh s000.fit data/s000"
    project.write("inner.sh", fit)
    project.write("outer.sh", "raftq submit -g $1.inner --key inner --wait -- sh inner.sh $1")

    changes = [
        lambda: project.write("fit.sh", SCRIPT.format(version="edited")),
        lambda: project.write("data/s000", "changed"),
        lambda: project.delete("s000.fit"),
    ]
    for change in [None, *changes, None]:
        if change:
            change()
        project.write("runs", "")
        terminal.run("submit", "--group", project.group, "--key", "outer", "--wait", "--", "sh", "outer.sh", project.group)
        project.run_make("s000.fit")
        project.compare(verdict)


def test_loop_of_keys_in_a_new_batch_merges_only_its_current_samples(terminal, verdict):
    project = Project(terminal, random.Random(0))
    submit = ["submit", "--wait", "--group"]
    for samples in (project.samples, project.samples[1:]):
        project.write("runs", "")
        for sample in samples:
            flags = ["--key", sample, *(["--new-batch"] if sample == samples[0] else [])]
            fit = f'sh fit.sh {sample}.fit data/{sample}; echo \'"{sample}"\' >"$RAFTQ_RESULT_FILE"'
            terminal.run(*submit, project.group, *flags, "--shell", fit)

        merge = terminal.run(
            *submit, f"{project.group}.all", "--key", "all", "-d", f"group:{project.group}:success", "--", "true"
        )
        assert terminal.inputs(merge.strip()) == samples
        project.run_make(*(f"{sample}.fit" for sample in samples))
        project.compare(verdict)


def test_second_project_is_rejected_and_leaves_the_first_equal_to_make(lifetime, verdict):
    first = Project(lifetime.user, lifetime.choices)
    second = Project(lifetime.user, lifetime.choices)
    first.build_and_compare(verdict)
    skip_hours(lifetime)

    second.submit_samples(first.group, exit_codes=(2, 4))
    assert str(first.directory) in lifetime.user.last_notes
    second.build_and_compare(verdict)

    first.build_and_compare(verdict)
    first.edit_script()
    first.build_and_compare(verdict)


def test_merge_of_jobs_from_before_and_after_idle_hours_equals_make(lifetime, verdict):
    project = Project(lifetime.user, lifetime.choices)
    user = lifetime.user
    for sample in project.samples:
        stages = f"sh fit.sh {sample}.fit data/{sample} && sh check.sh {sample}.check {sample}.fit limits"
        result = f'echo \'"{sample}.check"\' >"$RAFTQ_RESULT_FILE"'
        user.run("submit", "--group", project.group, "--wait", "--shell", f"{stages} && {result}")
        skip_hours(lifetime)

    # The merge reads the files that its inputs name, so it notices a batch that has lost a member.
    merge = user.run("submit", "--queue", user.name, "--depends", f"group:{project.group}:success", "--", "true").strip()
    subprocess.run(["sh", "merge.sh", "merged", *user.inputs(merge)], cwd=project.directory, check=True)
    project.run_make()

    merged = {"Make": (project.twin / "merged").read_text(), "raftq": (project.directory / "merged").read_text()}
    verdict.compare(Promise.CONVERGENT_PIPELINES, merged, user.take_transcript())
