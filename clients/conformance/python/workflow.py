"""The `workflow` handler of `driver.py`, which follows a list of instructions."""

import os
from collections.abc import Callable
from typing import Any

import raftq

Json = dict[str, Any]


class Workflow:
    def __init__(self, task: raftq.Task, emit: Callable[[Json], None]) -> None:
        self._task = task
        self._emit = emit

    def follow(self) -> list[object]:
        return [self._handle_errors(instruction) for instruction in self._task.args]

    def _handle_errors(self, instruction: Json) -> object:
        try:
            return self._execute(instruction)
        except BaseException as error:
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
            case {"run": name}:
                return self._task.step(name, self._run_code, instruction)
            case {"all": name, "jobs": jobs}:
                return self._task.all(name, jobs)
            case {"sleep": name, "ms": ms}:
                self._task.sleep(name, ms / 1000)
                return None
            case {"wait": name}:
                timeout = instruction["timeout_ms"] / 1000 if "timeout_ms" in instruction else None
                return self._task.wait_for(name, signal=instruction.get("signal"), timeout=timeout)
            case {"inputs": True}:
                return [dependency.result for dependency in self._task.inputs()]
        raise raftq.Fail("error", f"unknown instruction {instruction}", retryable=False)

    def _run_code(self, instruction: Json) -> object:
        self._emit({"event": "step", "job": self._task.id, "name": instruction["run"], "lease": self._task.lease})
        if "fail" in instruction and not os.path.exists(instruction.get("unless", "")):
            raise raftq.Fail("error", "the step failed", retryable=instruction["fail"] == "retryable")
        return instruction.get("result", self._task.lease)
