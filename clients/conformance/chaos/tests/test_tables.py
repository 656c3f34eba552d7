"""A keyed table that went through edits, failures and repairs ends like its final form, submitted once."""

import itertools
import json
import random
import re

from chaos.promises import Promise
from runner.polling import until

CASES = 3
BAD = "bad"
#: A command with this value runs until it is stopped, and then takes a moment to overwrite its file.
ENDLESS = "endless"
ROW_SCRIPT = f"""
echo "$1" >>runs
if [ "$2" = {ENDLESS} ]; then
    trap 'sleep 0.2; echo stale >"$1"; exit' TERM
    touch started
    sleep 60 & wait
fi
[ "$2" != {BAD} ] && [ ! -e outage ] && echo "\\"$1=$2$3$RAFTQ_PARAM_notes\\"" | tee "$1" >"$RAFTQ_RESULT_FILE"
"""
KEYED = ("--key", "sample")
COMPLETE = (*KEYED, "--prune")


class Sheet:
    """A sample sheet, and the script that submits it in a random order and in requests of a random size."""

    def __init__(self, terminal, verdict, choices):
        self.terminal = terminal
        self.verdict = verdict
        self.choices = choices
        self._serials = itertools.count()
        self.rows = self.new_rows(4)
        self.notes = ""
        self.version = ""
        self.start_over()

    def start_over(self):
        self.terminal.start_over()
        self.file("row.sh").write_text(ROW_SCRIPT)

    def file(self, name):
        return self.terminal.directory / name

    def fresh(self):
        return f"x{next(self._serials)}"

    def new_rows(self, count):
        return {self.fresh(): self.fresh() for _ in range(count)}

    def any_sample(self):
        return self.choices.choice(list(self.rows))

    def submit(self, rows=None, options=COMPLETE):
        """Returns the job of each sample."""
        rows = rows or self.rows
        samples = self.choices.sample(list(rows), len(rows))
        notes = {"notes": self.notes} if self.notes else {}
        table = "\n".join(json.dumps({"sample": sample, "value": rows[sample], **notes}) for sample in samples)
        flags = ["--group", self.terminal.name, "--per-request", self.choices.choice(["1", "2", "1000"]), *options]
        command = ["sh", "row.sh", "{sample}", "{value}", self.version]
        ids = self.terminal.run("submit", *flags, "--table", "-", "--", *command, stdin=table)
        return dict(zip(samples, ids.splitlines(), strict=False))

    def run(self, rows=None, options=COMPLETE):
        """Submits to an idle group, where nothing can make the plan outdated, and waits until it is idle again."""
        self.file("runs").write_text("")
        self.submit(rows, [*options, "--dry-run"])
        plan = self.summary()
        ids = self.submit(rows, options)
        self.require({"the dry run": plan, "the submission": self.summary()})

        self.terminal.wait_until_idle()
        planned = sum(count for action, count in plan.items() if action not in ("kept", "removed"))
        self.require({"planned runs": planned, "runs": len(self.file("runs").read_text().split())})
        return ids

    def summary(self):
        counts = re.findall(r"(\d+) (kept|new|replaced|removed|retried)", self.terminal.last_notes)
        return {action: int(count) for count, action in counts}

    def start_endless(self, sample):
        self.file("started").unlink(missing_ok=True)
        self.submit(self.rows | {sample: ENDLESS})
        until("the row to start", self.file("started").exists)

    def add_callback(self):
        return self.terminal.run("submit", "--depends", f"group:{self.terminal.name}:success", "--", "true").strip()

    def expected(self):
        return sorted(f"{sample}={value}{self.version}{self.notes}" for sample, value in self.rows.items())

    def check(self, history):
        self.terminal.wait_until_idle()
        files = sorted(path.read_text().strip('"\n') for path in map(self.file, self.rows) if path.exists())
        outcomes = {"expected": self.expected(), f"files after {history}": files}
        outcomes["results"] = self.terminal.results("--group", self.terminal.name)

        # A callback ends the batch, which the next submission must continue.
        if self.choices.random() < 0.5:
            outcomes["a callback's inputs"] = self.terminal.inputs(self.add_callback())
        self.require(outcomes)

    def require(self, outcomes):
        first, *others = outcomes.values()
        if any(other != first for other in others):
            self.verdict.compare(Promise.CONVERGENT_TABLES, outcomes, self.terminal.take_transcript())


def change_one_row(sheet):
    sample = sheet.any_sample()
    sheet.rows[sample] = sheet.fresh()
    sheet.run()
    sheet.require({"changed": [sample], "run": sheet.file("runs").read_text().split()})


def extend_after_callback(sheet):
    sheet.add_callback()
    sheet.rows |= sheet.new_rows(3)
    sheet.run(options=KEYED)


def submit_plates_that_share_a_control(sheet, options):
    control = sheet.new_rows(sheet.choices.randint(0, 1))
    first = control | sheet.new_rows(2)
    second = control | sheet.new_rows(2)

    # No worker serves this queue, so the rows wait until the edit.
    for plate in (first, second, first):
        sheet.submit(plate, [*options, "--queue", sheet.terminal.name])
    sheet.terminal.run("edit", "--group", sheet.terminal.name, "--state", "waiting", "--set", "queue=default", "--yes")
    sheet.rows |= first | second


def remove_one_and_correct_another(sheet):
    sheet.run(sheet.rows | sheet.new_rows(1))
    sheet.rows[sheet.any_sample()] = sheet.fresh()
    sheet.run()


def remove_and_restore(sheet):
    sample = sheet.any_sample()
    value = sheet.rows.pop(sample)
    sheet.run()
    sheet.check("a removal")
    sheet.rows[sample] = value
    sheet.run()


def add_column(sheet):
    sheet.notes = sheet.fresh()
    sheet.run(options=KEYED)


def change_every_value(sheet):
    sheet.rows = {sample: sheet.fresh() for sample in sheet.rows}
    sheet.run(options=KEYED)


def correct_running_row(sheet):
    sample = sheet.any_sample()
    sheet.start_endless(sample)
    for _ in range(sheet.choices.randint(1, 2)):
        sheet.rows[sample] = sheet.fresh()
        sheet.submit()


def remove_running_row(sheet):
    sheet.start_endless(sheet.fresh())
    sheet.submit()


def cancel_group(sheet):
    sheet.start_endless(sheet.any_sample())
    sheet.terminal.run("cancel", "--group", sheet.terminal.name, "--kill", "--yes")
    sheet.submit()


def correct_and_restore_after_callback(sheet):
    sheet.add_callback()
    sheet.run(sheet.rows | {sheet.any_sample(): sheet.fresh()})
    sheet.run()


def remove_failed_and_succeeded_rows(sheet):
    sheet.run(sheet.rows | sheet.new_rows(1) | {sheet.fresh(): BAD})
    sheet.run()


def correct_key_before_pruning(sheet):
    """The first attempts keep the wrong row, so their rows are newer than the waiting callback."""
    wrong = {sheet.fresh(): BAD}
    sheet.run(sheet.rows | wrong)
    callback = sheet.add_callback()
    wrong |= {sheet.fresh(): sheet.choices.choice([BAD, sheet.fresh()])}
    sheet.run(sheet.rows | wrong, KEYED)
    sheet.rows |= sheet.new_rows(1)
    sheet.run(sheet.rows | wrong, KEYED)

    sheet.run()
    sheet.require({"expected": sheet.expected(), "the waiting callback's inputs": sheet.terminal.inputs(callback)})


def correct_failure_before_callback(sheet):
    """The mistake is in the row's value, or in its key."""
    sample = sheet.fresh()
    sheet.run(sheet.rows | {sheet.choices.choice([sample, sheet.fresh()]): BAD})
    callback = sheet.add_callback()
    sheet.rows[sample] = sheet.fresh()
    sheet.run()
    sheet.require({"expected": sheet.expected(), "the waiting callback's inputs": sheet.terminal.inputs(callback)})


def fix_command_or_outage(sheet):
    sheet.file("outage").touch()
    sheet.version = sheet.fresh()
    sheet.run(options=[*COMPLETE, "--on-failure", sheet.choices.choice(["keep", "finish"])])
    sheet.file("outage").unlink()
    sheet.version = sheet.choices.choice([sheet.version, sheet.fresh()])
    sheet.run()


def repair_with_edit(sheet):
    sample = sheet.any_sample()
    job = sheet.run(sheet.rows | {sample: BAD})[sample]
    sheet.rows[sample] = sheet.fresh()
    value = sheet.rows[sample]
    sheet.terminal.run("edit", job, "--set", f"params.value={value}", "--", "sh", "row.sh", sample, value, sheet.version)
    sheet.terminal.run("retry", job)
    sheet.check("an edit")
    sheet.run()


def rerun_replaced_row(sheet):
    sample = sheet.any_sample()
    job = sheet.submit()[sample]
    sheet.rows[sample] = sheet.fresh()
    sheet.run()
    sheet.terminal.run("rerun", job)
    sheet.terminal.wait_until_idle()
    sheet.run()


def delete_row(sheet):
    sheet.terminal.run("delete", sheet.submit()[sheet.any_sample()])
    sheet.run()


def start_new_batch(sheet):
    sheet.rows[sheet.any_sample()] = sheet.fresh()
    sheet.run(options=[*KEYED, "--new-batch"])


EDITS = [
    change_one_row,
    extend_after_callback,
    remove_one_and_correct_another,
    remove_and_restore,
    add_column,
    change_every_value,
    correct_running_row,
    remove_running_row,
    cancel_group,
    correct_and_restore_after_callback,
    remove_failed_and_succeeded_rows,
    correct_key_before_pruning,
    correct_failure_before_callback,
    fix_command_or_outage,
    repair_with_edit,
    rerun_replaced_row,
    delete_row,
    start_new_batch,
]


def test_keyed_table_after_edits_and_repairs_equals_final_table(terminal, verdict, seed, repetitions):
    choices = random.Random(seed)
    edits = choices.sample(EDITS * repetitions, len(EDITS) * repetitions)
    for case in range(CASES):
        sheet = Sheet(terminal, verdict, choices)
        sheet.run()
        for edit in edits[case::CASES]:
            edit(sheet)
            sheet.check(edit.__name__)

        sheet.start_over()
        sheet.submit()
        sheet.check("a single submission")
        terminal.take_transcript()


def test_tables_without_key_lose_no_row(terminal, verdict, seed, repetitions):
    sheet = Sheet(terminal, verdict, random.Random(seed))
    sheet.run(options=["--once"])
    for _ in range(2 * repetitions):
        submit_plates_that_share_a_control(sheet, ["--once"])
        terminal.wait_until_idle()
        sheet.require({"expected": sheet.expected(), "results": terminal.results("--group", terminal.name)})
