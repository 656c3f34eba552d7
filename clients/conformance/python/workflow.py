"""The `workflow` handler of `driver.py`, which follows a list of instructions."""

import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from contextlib import suppress
from functools import partial
from typing import Any

import raftq

Json = dict[str, Any]

EXIT_STATUS = 70
POLL_INTERVAL_S = 0.01
OVERSIZED_BYTES = 3 << 20
STEP_INSTRUCTIONS = ("run", "all", "sleep", "wait")


class Workflow:
    def __init__(self, task: raftq.Task, client: raftq.Client, emit: Callable[[Json], None]) -> None:
        self._task = task
        self._client = client
        self._emit = emit

    def follow(self) -> list[object]:
        return self._follow(self._task.args)

    def _follow(self, instructions: list[Json]) -> list[object]:
        return [self._note(instruction, self._handle_errors(instruction)) for instruction in instructions]

    def _note(self, instruction: Json, result: object) -> object:
        if "note" in instruction:
            task = self._task
            self._emit({"event": "noted", "job": task.id, "lease": task.lease, "label": instruction["note"], "value": result})
        return result

    def _report_caught(self, error: raftq.StepFailed) -> None:
        details = {name: getattr(error, name) for name in ("error", "error_type", "reason", "data")}
        self._emit(
            {
                "event": "caught",
                "job": self._task.id,
                "name": error.step,
                "class": "timeout" if isinstance(error, raftq.StepTimedOut) else "failed",
                **details,
            }
        )

    def _handle_errors(self, instruction: Json) -> object:
        try:
            return self._execute(instruction)
        except BaseException as error:
            if isinstance(error, raftq.StepFailed) and (instruction.get("catch") or "compensate" in instruction):
                self._report_caught(error)
            if isinstance(error, raftq.StepFailed) and instruction.get("catch"):
                children = [child.status for child in error.children]
                return {"failed": error.step, "timed_out": error.timed_out, "children": children}
            if isinstance(error, raftq.StepFailed) and "compensate" in instruction:
                self._execute({"run": instruction["compensate"]})
            if not instruction.get("swallow"):
                raise
        return None

    def _execute(self, instruction: Json) -> object:
        match instruction:
            case {"inputs": True}:
                return [dependency.result for dependency in self._task.inputs()]
            case {"race": branches}:
                winner = self._task.race({_name_of(branch): self._step(self._task.branch, branch) for branch in branches})
                return {"winner": winner.key, "value": winner.value}
            case {"parallel": programs}:
                return self._follow_concurrently(programs)
            case {"try": program}:
                return self._follow_or_handle(program, instruction.get("except", []))
            case {"if": path}:
                return self._choose(instruction, os.path.exists(path))
            case {"changed": name}:
                return self._choose(instruction, self._task.changed(name))
            case {"version": version}:
                return self._choose(instruction, int(os.environ.get("CONFORMANCE_VERSION", "0")) >= version)
        return self._execute_simple(instruction)

    def _choose(self, instruction: Json, condition: bool) -> list[object]:
        return self._follow(instruction.get("then" if condition else "else", []))

    def _execute_simple(self, instruction: Json) -> object:
        match instruction:
            case {"pause": path}:
                while not (os.path.exists(path) or self._task.ended):
                    time.sleep(POLL_INTERVAL_S)
            case {"spawn": program, "until": path}:
                threading.Thread(target=self._follow_ignoring_errors, args=(program,), daemon=True).start()
                self._execute_simple({"pause": path})
            case {"submit": job} if "run" not in instruction:
                self._client.submit(**job)
            case {"bug": message}:
                raise RuntimeError(message)
            case {"log": text}:
                self._task.log(text)
                self._task.progress(text)
            case {"emit": value}:
                self._task.emit(value)
            case {"continue": program}:
                self._task.continue_as({"kind": self._task.kind, "queue": self._task.job["queue"], "args": program})
            case _:
                return self._step(self._task, instruction)
        return None

    def _follow_ignoring_errors(self, program: list[Json]) -> None:
        with suppress(BaseException):
            self._follow(program)

    def _follow_or_handle(self, program: list[Json], handler: list[Json]) -> list[object]:
        try:
            return self._follow(program)
        except raftq.StepFailed as error:
            self._report_caught(error)
            self._follow(handler)
            raise

    def _step(self, methods: Any, instruction: Json) -> Any:
        """Calls or describes a step. `methods` is the task or its `branch`, whose methods have the same arguments."""
        timeout = instruction["timeout_ms"] / 1000 if "timeout_ms" in instruction else None
        undo = partial(self._undo, instruction) if "undo" in instruction else None
        match instruction:
            case {"run": name}:
                limited = methods.using(timeout_s=timeout, retries=instruction.get("retries"))
                return limited.step(name, partial(self._run_code, instruction), undo=undo)
            case {"all": name, "jobs": jobs}:
                return methods.all(name, jobs, undo=undo)
            case {"sleep": name, "ms": ms}:
                return methods.sleep(name, ms / 1000)
            case {"wait": name}:
                return methods.wait_for(name, signal=instruction.get("signal"), timeout=timeout)
        raise raftq.Fail("error", f"unknown instruction {instruction}", retryable=False)

    def _follow_concurrently(self, programs: list[list[Json]]) -> list[object]:
        pool = ThreadPoolExecutor(len(programs))
        try:
            futures = [pool.submit(self._follow, program) for program in programs]
            for future in wait(futures, return_when=FIRST_EXCEPTION).done:
                future.result()
            return [future.result() for future in futures]
        finally:
            pool.shutdown(wait=False)

    def _run_code(self, instruction: Json) -> object:
        name = instruction["run"]
        self._emit({"event": "step", "job": self._task.id, "name": name, "lease": self._task.lease})
        if "submit" in instruction:
            self._client.submit(**instruction["submit"])
        return self._act(name, instruction)

    def _undo(self, instruction: Json, result: object) -> None:
        name = _name_of(instruction)
        self._emit({"event": "undo", "job": self._task.id, "name": name, "lease": self._task.lease, "result": result})
        self._act(f"undo({name})", instruction["undo"])

    def _act(self, name: str, instruction: Json) -> object:
        while "hold" in instruction and not os.path.exists(instruction["hold"]):
            if self._task.stop_cause:
                self._emit({"event": "step_interrupted", "job": self._task.id, "name": name})
                raise InterruptedError
            time.sleep(POLL_INTERVAL_S)

        if instruction.get("fail") == "exit":
            os._exit(EXIT_STATUS)
        if "fail" in instruction and not os.path.exists(instruction.get("unless", "")):
            if instruction["fail"] == "oversized":
                return "x" * OVERSIZED_BYTES
            if instruction["fail"] == "unencodable":
                return object()
            is_retryable = instruction["fail"] == "retryable"
            reason = instruction.get("reason", "error")
            raise raftq.Fail(reason, "the step failed", retryable=is_retryable, data=instruction.get("data"))
        return instruction.get("result", self._task.lease)


def _name_of(instruction: Json) -> str:
    return str(next(instruction[field] for field in STEP_INSTRUCTIONS if field in instruction))
