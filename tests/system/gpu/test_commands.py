"""Commands on `raftq worker`."""

from pathlib import Path

import card
import pytest
import raftq
from card import PROGRAMS, PYTHON, TIMEOUT_S, until
from local_cluster import binary, free_ports

QUEUE = "gpu"


@pytest.fixture(autouse=True)
def worker(start_worker):
    return start_worker(binary(), "worker", "--queue", QUEUE, "--slots", "8")


@pytest.fixture
def submit(client, tmp_path):
    def submit(*arguments, **spec):
        return client.submit(queue=QUEUE, argv=[PYTHON, *map(str, arguments)], cwd=str(tmp_path), **spec)

    return submit


def pids(directory, prefix):
    return [path.suffix[1:] for path in directory.glob(f"{prefix}.*")]


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


def test_job_sees_the_card_only_if_it_requests_one(submit):
    with_gpu = submit("-c", "import torch; print(torch.cuda.device_count(), torch.ones(8, device='cuda').sum().item())", gpus=1)
    without_gpu = submit("-c", "import torch; print(torch.cuda.device_count())")

    assert with_gpu.wait(TIMEOUT_S).output_bytes() == b"1 8.0\n"
    assert with_gpu.refresh().fields["gpus"] == [card.UUID]
    assert without_gpu.wait(TIMEOUT_S).output_bytes() == b"0\n"


def test_six_quarters_run_four_at_a_time(submit, tmp_path):
    jobs = [submit(PROGRAMS / "hold.py", 0.15, gpus=0.25) for _ in range(6)]

    until("four jobs hold memory", lambda: len(pids(tmp_path, "holding")) >= 4)
    assert [job.refresh().state for job in jobs].count("running") == 4

    (tmp_path / "release").touch()
    assert [job.wait(TIMEOUT_S).state for job in jobs] == ["succeeded"] * 6


def test_ram_limit_ignores_gpu_memory(submit, tmp_path):
    total_mib = card.memory_mib("total")
    job = submit(PROGRAMS / "hold.py", 0.8, gpus=1, max_ram_mb=min(6144, total_mib * 3 // 4))
    until("the job holds memory", lambda: pids(tmp_path, "holding"))

    # The worker measures all of its commands together, so it has measured the first job by the time it kills this one.
    excessive = submit("-c", "import signal; block = b'x' * 2**28; signal.pause()", max_ram_mb=64)
    with pytest.raises(raftq.JobFailed):
        excessive.wait(TIMEOUT_S)

    (tmp_path / "release").touch()
    assert job.wait(TIMEOUT_S).state == "succeeded"


def test_cancel_frees_the_card_for_the_next_job(submit, tmp_path):
    job = submit(PROGRAMS / "hold.py", 0.8, gpus=1)
    until("the job holds memory", lambda: pids(tmp_path, "holding"))
    successor = submit("-c", f"import sys; sys.path.append('{PROGRAMS}'); import hold; hold.allocate(0.8)", gpus=1)

    job.cancel(kill=True)

    assert successor.wait(TIMEOUT_S).state == "succeeded"


def test_cancel_of_torchrun_stops_the_trainer_and_its_data_loaders(submit, tmp_path):
    rendezvous = ["--master-addr", "127.0.0.1", "--master-port", *free_ports(1)]
    job = submit("-m", "torch.distributed.run", "--nproc-per-node", 1, *rendezvous, PROGRAMS / "train.py", gpus=1)
    until("the training starts", lambda: len(pids(tmp_path, "training")) == 3)
    assert not card.is_idle()

    job.cancel(kill=True)

    until("the processes exit", lambda: not any(map(is_running, pids(tmp_path, "training"))))
    until("the card is idle", card.is_idle)


def test_out_of_gpu_memory_fails_the_job_with_the_cause(submit):
    with pytest.raises(raftq.JobFailed) as raised:
        submit(PROGRAMS / "hold.py", 2, gpus=1).wait(TIMEOUT_S)

    assert "CUDA out of memory" in raised.value.summary


def test_retry_on_the_only_card_does_not_wait_for_another(client, tmp_path):
    command = "[ -e tried ] || { touch tried; exit 1; }"
    job = client.submit(queue=QUEUE, shell=command, cwd=str(tmp_path), gpus=1, retries=1, backoff={"base_ms": 0, "cap_ms": 0})

    assert job.wait(TIMEOUT_S).refresh().fields["attempts"] == 2


def test_killed_worker_leaves_nothing_on_the_card(worker, submit, tmp_path):
    submit(PROGRAMS / "hold.py", 0.2, gpus=1)
    until("the job holds memory", lambda: pids(tmp_path, "holding"))
    assert not card.is_idle()

    worker.kill()

    until("the card is idle", card.is_idle)
