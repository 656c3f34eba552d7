"""The functions in programs/tasks.py on `raftq-python worker`."""

import card
import pytest
import raftq
from card import PYTHON, TIMEOUT_S, until


@pytest.fixture
def start(start_worker):
    return lambda *options: start_worker(PYTHON, "-m", "raftq", "worker", "tasks", *options)


@pytest.fixture
def submit(client):
    functions = {}

    def submit(name, *arguments, gpus=1):
        if name not in functions:
            functions[name] = client.task(name)(lambda *_: None)
        return functions[name].using(gpus=gpus).delay(*arguments)

    return submit


@pytest.fixture
def call(submit):
    return lambda *arguments, **options: submit(*arguments, **options).get(TIMEOUT_S)


def test_function_sees_the_card_only_if_it_requests_one(start, call):
    start("--slots", "2")

    assert [call("count_devices", gpus=gpus) for gpus in (1, 0)] == [1, 0]


def test_model_stays_loaded_between_calls(start, call):
    start("--slots", "2")
    first = call("predict")

    assert call("load_data") == 1024
    assert call("count_devices", gpus=0) == 0
    assert call("predict") == first


def test_whole_card_after_quarters_gets_their_memory(start, submit, call, tmp_path):
    start("--slots", "4")
    quarters = [submit("hold_memory", 0.18, gpus=0.25) for _ in range(4)]
    until("four jobs hold memory", lambda: len(list(tmp_path.glob("holding.*"))) == 4)
    (tmp_path / "release").touch()
    for quarter in quarters:
        quarter.get(TIMEOUT_S)
    assert card.memory_mib("used") > 0.7 * card.memory_mib("total")

    assert call("fill", 0.8) == 1


def test_halves_after_whole_card_get_its_memory(start, submit, call, tmp_path):
    start("--slots", "2")
    call("fill", 0.8)

    halves = [submit("hold_memory", 0.4, gpus=0.5) for _ in range(2)]
    until(
        "both jobs hold memory, or one has failed",
        lambda: len(list(tmp_path.glob("holding.*"))) == 2 or any(half.job.refresh().state == "failed" for half in halves),
    )
    (tmp_path / "release").touch()

    assert [half.get(TIMEOUT_S) for half in halves] == [None, None]


def test_kernel_error_fails_only_its_own_job(start, call):
    start("--slots", "1")
    with pytest.raises(raftq.JobFailed, match="device-side assert"):
        call("index_out_of_bounds")

    assert call("fill", 0.1) == 1


@pytest.mark.parametrize("function", ["catch_kernel_error", "miss_kernel_error"])
def test_kernel_error_in_successful_job_does_not_fail_the_next(start, call, function):
    start("--slots", "1")
    call(function)

    assert call("fill", 0.1) == 1


def test_killed_worker_leaves_nothing_on_the_card(start, call):
    worker = start("--slots", "1")
    call("predict")
    assert not card.is_idle()

    worker.kill()

    until("the card is idle", card.is_idle)
