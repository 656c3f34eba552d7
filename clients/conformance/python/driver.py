"""The conformance driver of the Python client. See ../README.md for the protocol."""

import functools
import json
import logging
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from queue import SimpleQueue
from typing import Any

import raftq
from workflow import EXIT_STATUS, Workflow

Json = dict[str, Any]

KINDS = ("echo", "fail", "crash", "snooze", "hold", "report", "block", "exit", "workflow")
DEFAULT_TIMEOUT_MS = 30_000
DEFAULT_HISTORY_CACHE_MIB = 64

output_lock = threading.Lock()
work_requests: SimpleQueue[Json] = SimpleQueue()
workers: SimpleQueue[raftq.Worker] = SimpleQueue()


def emit(message: Json) -> None:
    with output_lock:
        # A single write keeps the lines of several processes apart.
        print(json.dumps(message) + "\n", end="", flush=True)


@functools.cache
def client_for(token: str | None) -> raftq.Client:
    return raftq.Client(token=token, timeout=int(os.environ["CONFORMANCE_TIMEOUT_MS"]) / 1000)


def describe_error(error: BaseException) -> Json:
    match error:
        case raftq.ApiError():
            return {"code": error.code, "message": error.message, "details": error.details}
        case raftq.JobFailed():
            details = {"status": error.status, "reason": error.reason, "error": error.error}
            return {"code": "job_failed", "message": str(error), "details": details}
        case raftq.Unreachable():
            return {"code": "unreachable", "message": str(error)}
        case raftq.BadAnswer():
            return {"code": "unexpected_response", "message": str(error)}
        case TimeoutError():
            return {"code": "wait_timeout", "message": str(error)}
    return {"code": "unexpected", "message": repr(error)}


def describe_submission(job: raftq.Job | raftq.ApiError) -> Json:
    if isinstance(job, raftq.ApiError):
        return {"error": describe_error(job)}
    return {"job": job.id, "existed": job.existed}


def call(client: raftq.Client, request: Json) -> Json:
    match request["op"]:
        case "submit":
            key: Json = {"idempotency_key": request["key"]} if "key" in request else {}
            return describe_submission(client.submit(**request["job"], **key))
        case "submit_batch":
            submit = client.submit_all if request["atomic"] else client.submit_each
            return {"results": [describe_submission(job) for job in submit(request["jobs"], once=request["once"])]}
        case "get":
            return {"status": client.job(request["job"]).status}
        case "follow":
            pending: raftq.Pending[object] = raftq.Pending(raftq.Job(client, request["job"]))
            return {"state": pending.state}
        case "wait":
            return {"result": client.job(request["job"]).wait(request["timeout_ms"] / 1000).result}
        case "cancel":
            client.job(request["job"]).cancel(kill=True)
        case "signal":
            client.job(request["job"]).send_signal(request["name"], request["value"], key=request.get("key"))
        case "signal_unique":
            job = client.send_signal(request["unique"], request["name"], request["value"], submit=request.get("job"))
            return {"job": job.id, "created": not job.existed}
        case "stream":
            return {"values": [event.value for event in client.job(request["job"]).stream() if event.type == "value"]}
        case "retry":
            client.job(request["job"]).retry(from_step=request.get("from_step"), accept_code=request.get("accept_code", False))
        case "group_results":
            return {"results": client.group(request["group"]).results()}
        case "schedule":
            client.request("PUT", f"/v1/schedules/{request['name']}", {"cron": request["cron"], "spec": request["job"]})
        case "work":
            work_requests.put(request)
        case "stop":
            workers.get().stop()
            # Only the signal starts the grace period, after which the client interrupts the main thread.
            os.kill(os.getpid(), signal.SIGTERM)
    return {}


def respond(client: raftq.Client, request: Json) -> None:
    try:
        emit({"id": request["id"], "ok": call(client, request)})
    except Exception as error:
        emit({"id": request["id"], "error": describe_error(error)})


def read_requests() -> None:
    # A daemon thread that holds the lock of `sys.stdin` would abort the interpreter's shutdown.
    with open(sys.stdin.fileno(), "rb", closefd=False) as lines:
        for line in lines:
            request = json.loads(line)
            threading.Thread(target=respond, args=(client_for(request.get("token")), request), daemon=True).start()
    os._exit(0)


def hold(task: raftq.Task) -> None:
    while not os.path.exists(task.args["path"]):
        if task.stop_cause:
            raise InterruptedError
        time.sleep(0.01)


def block(task: raftq.Task) -> None:
    while True:
        with suppress(SystemExit):
            while not os.path.exists(task.args["path"]):
                time.sleep(0.01)
            return


def fail(args: Json) -> None:
    if "cause" in args:
        raise RuntimeError(args["message"]) from OSError(args["cause"])
    if "members" in args:
        raise ExceptionGroup(args["message"], [OSError(member) for member in args["members"]])  # noqa: F821
    raise raftq.Fail("error", args["message"], retryable=not args["permanent"])


def run_handler(task: raftq.Task) -> object:
    match task.kind:
        case "echo":
            return task.args
        case "fail":
            fail(task.args)
        case "crash":
            raise ZeroDivisionError
        case "exit":
            os._exit(EXIT_STATUS)
        case "snooze" if task.attempt <= task.args.get("times", task.attempt):
            raise raftq.Snooze(task.args["delay_ms"] / 1000)
        case "hold":
            hold(task)
        case "report":
            task.progress(task.args["progress"])
            task.log(task.args["log"])
            hold(task)
        case "block":
            block(task)
        case "workflow":
            return Workflow(task, client_for(None), emit).follow()
    return None


def report_events(task: raftq.Task) -> Iterator[None]:
    emit({"event": "started", "job": task.id, "attempt": task.attempt, "lease": task.lease, "meta": task.job["meta"]})
    try:
        yield
    except (InterruptedError, SystemExit):
        emit({"event": "interrupted", "job": task.id, "cause": task.stop_cause})
        raise
    emit({"event": "ended", "job": task.id})


def work(request: Json) -> None:
    """Runs the worker. This must be the main thread, because the worker installs signal handlers."""
    worker = client_for(None).worker(
        request["queue"],
        KINDS,
        request["slots"],
        lease=request["lease_ms"] / 1000 if "lease_ms" in request else None,
        grace=request["grace_ms"] / 1000,
        pending_work_timeout=request.get("pending_work_ms", DEFAULT_TIMEOUT_MS) / 1000,
        contact_timeout=request.get("contact_ms", DEFAULT_TIMEOUT_MS) / 1000,
        exit_when_stuck=request["exit_when_stuck_ms"] / 1000 if "exit_when_stuck_ms" in request else None,
        history_cache_mb=request.get("history_cache_mib", DEFAULT_HISTORY_CACHE_MIB),
    )
    worker.around(report_events)

    try:
        with suppress(SystemExit), worker:
            workers.put(worker)
            worker.run(run_handler)
    except raftq.Error as error:
        emit({"event": "stopped", "error": describe_error(error)})
    else:
        emit({"event": "stopped"})


def report_logged_event(record: logging.LogRecord) -> bool:
    if event := getattr(record, "raftq_event", None):
        emit({"event": event})
    return True


def serve(run_worker: Callable[[Json], None]) -> None:
    # An idle worker can stop, and restore this handler, before the signal from `stop` arrives.
    signal.signal(signal.SIGTERM, lambda _number, _frame: None)
    logging.getLogger("raftq").addFilter(report_logged_event)
    threading.Thread(target=read_requests, daemon=True).start()
    run_worker(work_requests.get())


if __name__ == "__main__":
    serve(work)
