"""A script with `--once` gives the right result each time that it runs, whatever happens in between."""

import itertools

import pytest

ROUNDS = 3


@pytest.mark.parametrize("length", [3, 30])
def test_sliding_window_reports_only_its_own_days(lifetime, repetitions, length):
    user = lifetime.user
    for start in range(ROUNDS * repetitions):
        days = [str(start + offset) for offset in lifetime.choices.sample(range(length), length)]
        specs = [{"shell": f"echo {day} > $RAFTQ_RESULT_FILE"} for day in days]
        user.submit_list(specs, "--once", "--wait", "--per-request", lifetime.choices.choice(["2", "1000"]))

        assert user.results("--group", user.name) == sorted(days), user.take_transcript()

        lifetime.end_batch()
        lifetime.disturb()


@pytest.mark.parametrize("depends_on_group", [False, True])
def test_written_key_runs_once_and_warns_of_changed_inputs(lifetime, repetitions, depends_on_group):
    user = lifetime.user
    for round_number in range(ROUNDS * repetitions):
        check = user.run("submit", "--group", user.name, "--", "true").strip()
        dependency = f"group:{user.name}:success" if depends_on_group else f"{check}:success"
        user.run("submit", "--once", "--unique", user.name, "--depends", dependency, "--wait", "--shell", "echo sent >> log")

        assert (user.directory / "log").read_text() == "sent\n", user.take_transcript()
        assert ("--key" in user.last_notes) == (round_number > 0), user.take_transcript()

        user.wait_until_idle()
        lifetime.choices.choice([lifetime.disturb, lifetime.age])()


@pytest.mark.parametrize("length", [2, 20])
def test_corrected_row_replaces_only_a_row_of_its_own_table(lifetime, repetitions, length):
    user = lifetime.user
    amounts = map(str, itertools.count(1))
    control = next(amounts)
    tables = {name: [control, *itertools.islice(amounts, length)] for name in ("first.csv", "second.csv")}
    for name, rows in tables.items():
        submit_table(user, name, rows)

    # The last correction is to the row that both tables have, which the other table still needs.
    for position in [*lifetime.choices.choices(range(1, length + 1), k=ROUNDS * repetitions), 0]:
        lifetime.disturb()
        name = lifetime.choices.choice(list(tables))
        tables[name][position] = next(amounts)
        submit_table(user, name, lifetime.choices.sample(tables[name], length + 1))

        assert user.results("--group", user.name) == sorted(set().union(*tables.values())), user.take_transcript()


def test_removing_failed_row_repairs_the_batch(lifetime):
    user = lifetime.user
    submit_table(user, "amounts.csv", ["10", "typo", "30"], exit_code=1)
    lifetime.age()

    submit_table(user, "amounts.csv", ["10", "30"])

    assert user.results("--group", user.name) == ["10", "30"], user.take_transcript()


def test_table_that_starts_a_batch_names_the_rows_that_it_leaves_behind(lifetime):
    user = lifetime.user
    submit_table(user, "first.csv", ["1"])
    submit_table(user, "second.csv", ["2"])
    lifetime.end_batch()

    submit_table(user, "first.csv", ["1", "3"])
    assert "new batch omits 1 earlier job" in user.last_notes

    submit_table(user, "second.csv", ["2"])
    assert user.results("--group", user.name) == ["1", "2", "3"], user.take_transcript()


def submit_table(user, name, rows, exit_code=0):
    (user.directory / name).write_text("\n".join(["amount", *rows]))
    command = "expr {amount} + 0 > $RAFTQ_RESULT_FILE"
    user.run("submit", "--group", user.name, "--once", "--wait", "--table", name, "--shell", command, exit_codes=(exit_code,))
