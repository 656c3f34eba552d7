"""How a worker handles functions that crash, hang, fork or wait."""

from __future__ import annotations

import functools
import math
import os
import pathlib
import pickle
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import pytest
from conftest import LEASE_S, OUTLIVED_S, Run, eventually, until
from local_cluster import Cluster

import raftq
from raftq._slot_loan import SlotLoan

TASKS = """
import asyncio, concurrent.futures, ctypes, datetime, multiprocessing, os, pathlib, signal, subprocess, sys, threading, time
import raftq

client = raftq.Client()
task = raftq.current_task
QUEUE = {queue!r}

@client.task(queue=QUEUE, timeout_s=600)
def add(a, b=1):
    return a + b

@client.task(queue=QUEUE)
async def later(n):
    await asyncio.sleep(0.01)
    return n

@client.task(queue=QUEUE)
def process():
    return os.getpid()

@client.task(queue=QUEUE)
def alarm():
    return signal.alarm(600)

@client.task(queue=QUEUE)
def die(how):
    if how == "signal": os.kill(os.getpid(), signal.SIGKILL)
    if how == "real-time": os.kill(os.getpid(), signal.SIGRTMIN + 1)
    if how == "bare": raise type("Bare", (raftq.Fail,), {{"__init__": lambda self: None}})
    if how == "never": raise raftq.Fail("x", retryable=False, delay=float("inf"))
    if how == "exit": os._exit(3)
    if how == "sys.exit": sys.exit(3)
    if how == "canceled": asyncio.run(cancel())
    if how == "interrupt": raise KeyboardInterrupt
    if how == "generator": raise GeneratorExit
    if how == "panic": raise type("Panic", (BaseException,), {{}})("x")
    if how == "fail": raise raftq.Fail(503, OSError("down"), delay=datetime.timedelta(0))
    if how == "print": raise type("Odd", (Exception,), {{"__str__": lambda self: 1 / 0}})

async def cancel():
    sleep = asyncio.create_task(asyncio.sleep(9))
    await asyncio.sleep(0)
    sleep.cancel()
    await sleep

def square(n):
    return n * n

@client.task(queue=QUEUE)
def squares():
    with multiprocessing.Pool(2) as pool:
        return sum(pool.map(square, range(10)))

@client.task(queue=QUEUE)
def helper():
    process = multiprocessing.Process(target=time.sleep, args=(600,))
    process.start()
    process.terminate()
    process.join()
    return process.exitcode

@client.task(queue=QUEUE)
def hang(how, seconds):
    task().progress(how)
    if how == "python": threading.Event().wait()
    if how == "c": ctypes.PyDLL(None).sleep(seconds)
    if how == "shell": subprocess.run(f"exec -a {{QUEUE}} sleep {{seconds}} & wait", shell=True, executable="/bin/bash")

@client.task(queue=QUEUE)
def polite():
    task().progress("began")
    while not task().canceled: time.sleep(0.01)
    time.sleep(0.5)
    pathlib.Path("polite").write_text("in order")

@client.task(queue=QUEUE)
def leave():
    subprocess.Popen(["bash", "-c", f"exec -a {{QUEUE}} sleep 600"], start_new_session=True)

@client.task(queue=QUEUE)
def total(depth):
    return sum(total.delay(depth - 1).get() for _ in range(2)) if depth else 1

@client.task(queue=QUEUE, remove=True)
def forget():
    return 1

@client.task(queue=QUEUE)
async def gathered():
    pending = [await add.adelay(n) for n in range(3)]
    return sum(await asyncio.gather(*(one.aget() for one in pending)))

@client.task(queue=QUEUE)
def pooled():
    with concurrent.futures.ThreadPoolExecutor() as pool:
        return sum(pool.map(lambda n: add.delay(n).get(), range(3)))

@client.task(queue=QUEUE, retries=1, backoff={{"base_ms": 1, "cap_ms": 1}})
def resume():
    state = task().job["checkpoint"] or {{"done": []}}
    if task().attempt == 2: return state["done"]
    state["done"].append(1)
    task().checkpoint(state)
    state["done"].append(object())
    task().log(42)
    raise ConnectionError

@client.task(queue=QUEUE)
def odd(how):
    return 1j if how == "complex" else "x" * 3_000_000

@client.task(queue=QUEUE)
def orphans():
    subprocess.run("true & sleep 0.01", shell=True)
    listed = subprocess.run(["ps", "-o", "stat=", "--ppid", str(os.getpid())], capture_output=True, text=True).stdout
    return listed.count("Z")

@client.task(queue=QUEUE)
def fork():
    process = os.fork()
    return process and os.waitpid(process, 0)[1]
"""


class Module:
    """An imported module of functions, which can start workers for itself."""

    def __init__(self, name: str, run: Run) -> None:
        self.functions: Any = __import__(name)
        self._name = name
        self._run = run

    def __getattr__(self, name: str) -> Any:
        return getattr(self.functions, name)

    def worker(self, *options: str) -> subprocess.Popen[str]:
        return self._run("-m", "raftq", "worker", self._name, "--slots", "2", "--grace", "0.3", *options)


@pytest.fixture
def module(run: Run, tmp_path: pathlib.Path, queue: str, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Module:
    name = f"functions_{abs(hash(queue))}"
    (tmp_path / f"{name}.py").write_text(TASKS.format(queue=queue))
    monkeypatch.setenv("RAFTQ_SERVER", cluster.servers)
    monkeypatch.syspath_prepend(tmp_path)
    return Module(name, run)


def running(name: str) -> bool:
    """Returns whether a process with this name is running."""
    listed = subprocess.run(["ps", "-eo", "args"], capture_output=True, text=True, check=True).stdout
    return any(line.startswith(name) for line in listed.splitlines())


@pytest.mark.parametrize(
    ("how", "reason"),
    [
        ("signal", "signal"),
        ("exit", "exited"),
        ("sys.exit", "SystemExit"),
        ("canceled", "CancelledError"),
        ("interrupt", "KeyboardInterrupt"),
        ("generator", "GeneratorExit"),
        ("panic", "Panic"),
        ("fail", "503"),
        ("print", "Odd"),
    ],
)
def test_any_exception_fails_only_its_job(module: Module, how: str, reason: str) -> None:
    module.worker()
    neighbor = module.hang.delay("beside", 0)
    with pytest.raises(raftq.JobFailed) as raised:
        module.die.delay(how).get(60)
    assert raised.value.reason == reason
    assert neighbor.get(60) is None
    assert module.add.delay(1).get(60) == 2


@pytest.mark.skipif(not hasattr(signal, "SIGRTMIN"), reason="this system has no real-time signals")
def test_signal_without_a_name_fails_the_job_and_frees_the_slot(module: Module) -> None:
    module.worker("--slots", "1")
    with pytest.raises(raftq.JobFailed, match=f"ended by signal {signal.SIGRTMIN + 1}"):
        module.die.delay("real-time").get(60)
    assert module.add.delay(1).get(60) == 2


@pytest.mark.parametrize("threads", [(), ("--threads",)])
def test_malformed_fail_is_an_ordinary_failure(module: Module, threads: tuple[str, ...]) -> None:
    module.worker(*threads)
    for behavior, reason, attempts in [("bare", "Bare", 2), ("never", "Fail", 1)]:
        pending = module.die.using(retries=1, backoff={"base_ms": 1, "cap_ms": 1}).delay(behavior)
        with pytest.raises(raftq.JobFailed) as raised:
            pending.get(60)
        assert raised.value.reason == reason
        assert pending.job.refresh().fields["attempts"] == attempts


def test_call_with_non_string_name_fails(module: Module, client: raftq.Client, queue: str) -> None:
    module.worker()
    with pytest.raises(raftq.JobFailed, match="has no function"):
        client.submit(queue=queue, kind="python", args={"function": ["add"]}).wait(60)


@raftq.Client("127.0.0.1:1").task
def double(number: int) -> int:
    return 2 * number


def test_function_is_found_by_other_processes() -> None:
    assert pickle.loads(pickle.dumps(double)) is double
    assert pickle.loads(pickle.dumps(double.using(queue="late"))).options == {"queue": "late"}


PROGRAM = """
import multiprocessing, raftq
client = raftq.Client()

@client.task(queue={queue!r})
def double(number):
    return 2 * number

def call(number):
    return double.delay(number).get(60)

if __name__ == "__main__":
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        print(call(1), pool.apply(call, [2]))
"""


def test_program_submits_its_own_functions(run: Run, tmp_path: pathlib.Path, queue: str) -> None:
    (tmp_path / "program.py").write_text(PROGRAM.format(queue=queue))
    run("-m", "raftq", "worker", "program.py", "--slots", "1")
    for arguments in (["program.py"], ["-m", "program"]):
        output, errors = run(*arguments).communicate(timeout=60)
        assert output == "2 4\n", errors


@pytest.mark.parametrize("threads", [(), ("--threads",)])
def test_nested_waits_do_not_deadlock(module: Module, threads: tuple[str, ...]) -> None:
    module.worker(*threads)
    assert module.total.delay(3).get(60) == 8


@pytest.mark.parametrize(("name", "threads"), [("gathered", ()), ("gathered", ("--threads",)), ("pooled", ())])
def test_function_waits_for_several_jobs_concurrently(module: Module, name: str, threads: tuple[str, ...]) -> None:
    module.worker("--slots", "1", *threads)
    assert getattr(module, name).delay().get(60) == 6


def test_concurrent_waits_lend_one_slot() -> None:
    events = []

    @contextmanager
    def lend() -> Iterator[None]:
        events.append("lent")
        yield
        events.append("back")

    loan = SlotLoan(lend)
    with ExitStack() as thread:
        thread.enter_context(loan())
        with loan():
            pass
        assert events == ["lent"]

        loan.close()  # The task finishes while its thread is still waiting.
        with loan():
            thread.close()
            assert events == ["lent", "back", "lent"]
    assert events == ["lent", "back"] * 2


@pytest.mark.parametrize("threads", [(), ("--threads",)])
def test_functions_use_processes_of_their_own(module: Module, threads: tuple[str, ...]) -> None:
    worker = module.worker(*threads)
    for _ in range(4):
        assert module.squares.delay().get(60) == 285
        assert module.helper.delay().get(60) == -signal.SIGTERM
    worker.terminate()
    assert worker.wait(10) == 0


@pytest.mark.parametrize("threads", [(), ("--threads",)])
def test_function_that_forks_and_returns_twice_ends_once(module: Module, threads: tuple[str, ...]) -> None:
    module.worker(*threads)
    assert [module.fork.delay().get(60) for _ in range(3)] == [0, 0, 0]


def test_exited_subprocesses_are_reaped(module: Module) -> None:
    module.worker("--slots", "1")
    assert max(module.orphans.delay().get(60) for _ in range(5)) <= 1


@pytest.mark.parametrize("how", ["python", "c", "shell"])
def test_time_limit_ends_a_function_that_hangs(module: Module, queue: str, how: str) -> None:
    module.worker()
    module.add.delay(1).get(60)
    with pytest.raises(raftq.JobFailed, match="longer than its timeout_s") as raised:
        module.hang.using(timeout_s=0.5).delay(how, 600).get(60)
    assert raised.value.reason == "time"
    assert not running(queue)


@pytest.mark.parametrize("how", ["python", "c", "shell"])
def test_cancel_stops_a_function_that_hangs(module: Module, queue: str, how: str) -> None:
    module.worker()
    job = module.hang.delay(how, 600).job
    until(job, progress=how)
    job.cancel(kill=True)
    until(job, status="canceled")
    assert not running(queue)


def test_time_limit_with_threads_warns(module: Module) -> None:
    worker = module.worker("--threads")
    assert module.add.delay(1).get(60) == 2
    worker.terminate()
    assert "these functions can outrun their time limits: functions_" in worker.communicate(timeout=20)[1]


def test_function_that_checks_cancellation_stops_gracefully(module: Module, tmp_path: pathlib.Path) -> None:
    module.worker()
    job = module.polite.delay().job
    until(job, progress="began")
    job.cancel(kill=True)
    until(job, status="canceled")
    assert (tmp_path / "polite").read_text() == "in order"


@pytest.mark.parametrize("threads", [(), ("--threads",)])
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_shutdown_terminates_subprocesses(module: Module, queue: str, number: int, threads: tuple[str, ...]) -> None:
    worker = module.worker(*threads)
    job = module.hang.delay("shell", 600).job
    until(job, seconds=30, progress="shell")

    worker.send_signal(number)

    assert worker.wait(10) == (0 if number == signal.SIGTERM else 130)
    assert threads or not running(queue)
    until(job, status="queued")  # With threads, a helper process releases the job after the worker exits.
    assert not running(queue)
    assert job.refresh().fields["lost"] == 0


@pytest.mark.parametrize(("number", "threads"), [(signal.SIGKILL, ()), (signal.SIGSTOP, ()), (signal.SIGKILL, ("--threads",))])
def test_watchdog_kills_functions_of_unresponsive_worker(
    module: Module, queue: str, number: int, threads: tuple[str, ...]
) -> None:
    worker = module.worker(*threads)
    job = module.hang.using(lease_ms=LEASE_S * 1000).delay("shell", 600).job
    until(job, seconds=30, progress="shell")
    worker.send_signal(number)
    until(job, status="queued")
    assert not running(queue)


def test_function_leaves_no_process_behind(module: Module, queue: str) -> None:
    module.worker()
    assert module.leave.delay().get(60) is None
    eventually(lambda: not running(queue))


def test_process_at_job_limit_is_replaced(module: Module) -> None:
    module.worker("--slots", "1", "--jobs-per-process", "2")
    processes = [module.process.delay().get(60) for _ in range(4)]
    assert processes[0] == processes[1] != processes[2] == processes[3]


def test_process_that_reads_nothing_is_replaced(module: Module) -> None:
    module.worker("--slots", "1")
    os.kill(module.process.delay().get(60), signal.SIGSTOP)
    assert module.add.delay("x" * 1_000_000, "").get(30) == "x" * 1_000_000
    assert module.add.delay(1).get(60) == 2


def has_state(process: int, state: str) -> bool:
    listed = subprocess.run(["ps", "-o", "stat=", "-p", str(process)], capture_output=True, text=True, check=True).stdout
    return listed.strip().startswith(state)


def test_process_that_has_died_while_idle_costs_no_job(module: Module) -> None:
    module.worker("--slots", "1")
    for _ in range(3):
        pending = module.process.delay()
        process = pending.get(60)
        assert pending.job.fields["attempts"] == 1
        os.kill(process, signal.SIGKILL)
        eventually(functools.partial(has_state, process, "Z"))


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells that a message was not read")
def test_process_that_dies_before_it_reads_its_task_costs_no_job(module: Module) -> None:
    worker = module.worker("--slots", "1")
    process = module.process.delay().get(60)
    os.kill(process, signal.SIGSTOP)
    eventually(lambda: has_state(process, "T"))

    pending = module.add.delay(1)
    assert any(f"job {pending.id} (" in line and "runs in process" in line for line in worker.stderr or ())

    os.kill(process, signal.SIGKILL)
    assert pending.get(60) == 2
    assert pending.job.fields["attempts"] == 1


def test_alarm_ends_with_its_function(module: Module) -> None:
    module.worker("--slots", "1")
    assert [module.alarm.delay().get(60) for _ in range(2)] == [0, 0]


def test_process_above_memory_limit_is_replaced(module: Module) -> None:
    module.worker("--slots", "1", "--ram-per-process", "1M")
    assert module.process.delay().get(60) != module.process.delay().get(60)


def test_checkpoint_ignores_later_mutation(module: Module) -> None:
    module.worker()
    done = module.resume.delay()
    assert done.get(60) == [1]
    assert "42" in [line["text"] for line in done.job.log()]


def test_unencodable_result_causes_no_retry(module: Module) -> None:
    module.worker()
    done = module.odd.delay("complex")
    with pytest.raises(raftq.JobFailed, match="cannot store the result"):
        done.get(60)
    assert done.job.fields["attempts"] == 1


def test_oversized_result_fails_job(module: Module) -> None:
    module.worker()
    with pytest.raises(raftq.JobFailed, match="at most 2097152 bytes"):
        module.odd.delay("size").get(60)


def test_chain_runs_functions_in_order_as_one_job(module: Module) -> None:
    module.worker()
    assert module.client.chain(module.add.spec(1, 2), module.add, module.add).get(60) == 5


def test_success_with_remove_deletes_job(module: Module) -> None:
    module.worker()
    call = module.forget.delay()
    call.get(60)
    with pytest.raises(raftq.NotFound):
        call.job.refresh()


def test_function_that_holds_the_gil_keeps_its_lease(module: Module) -> None:
    module.worker()
    done = module.hang.using(lease_ms=LEASE_S * 1000).delay("c", math.ceil(OUTLIVED_S))
    assert done.get(60) is None
    assert done.job.fields["attempts"] == 1


def test_async_function_runs(module: Module) -> None:
    module.worker()
    assert module.later.delay(3).get(60) == 3


def test_invalid_call_is_rejected(module: Module) -> None:
    with pytest.raises(TypeError, match="missing a required argument: 'a'"):
        module.add.delay()
    with pytest.raises(TypeError, match="unexpected keyword argument 'c'"):
        module.add.delay(1, c=2)


def test_applications_share_a_queue(run: Run, tmp_path: pathlib.Path, queue: str, client: raftq.Client) -> None:
    for name in ("shop", "blog"):
        module = f"import raftq\nclient = raftq.Client()\n@client.task(queue={queue!r})\ndef {name}(n): return n\n"
        (tmp_path / f"{name}.py").write_text(module)
    call = "import {0}; print([{0}.{0}.delay(n).job.id for n in range(20)])"

    def submitted(name: str) -> list[raftq.Job]:
        output, _ = run("-c", call.format(name)).communicate(timeout=30)
        return [client.job(int(number)) for number in output.strip("[]\n").split(",")]

    run("-m", "raftq", "worker", "shop")
    # No worker has registered these functions yet.
    early = submitted("blog")
    run("-m", "raftq", "worker", "blog")
    jobs = [*submitted("shop"), *submitted("blog"), *early]
    assert {job.wait(30).status for job in jobs} == {"success"}
    assert {job.refresh().fields["ops"][0]["kind"] for job in submitted("shop")} == {"python:shop:shop"}
