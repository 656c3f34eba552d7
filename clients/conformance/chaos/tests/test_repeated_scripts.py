"""A script with `--once` gives the right result each time that it runs, whatever happens in between."""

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
