"""One call of a step: what the worker sends for it, and what the handler receives."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from ..._results import JobResult
from ..._wire.request import Fields, to_json
from ...errors import StepFailed, StepTimedOut

if TYPE_CHECKING:
    from ..stop_state import StopCause

StepType = Literal["run", "children", "sleep", "signal"]
#: Rebuilds a result from its JSON form, given whether the result is marked as typed.
Rebuild = Callable[[Any, bool], Any]

# The server's limit for the children of one lease call, and a size at which a call leaves room for other jobs' calls.
CHILDREN_PER_CALL = 10_000
BYTES_PER_CALL = 4 << 20


class StepOptions(NamedTuple):
    """The limits of a `run` step that replace those of its job."""

    timeout_s: float | None = None
    retries: int | None = None


class Step:
    """A step that the handler has called."""

    def __init__(self, name: str, step_type: StepType, record: Fields | None) -> None:
        self.name = name
        self.type = step_type
        #: The step as a replay lists it, with its children in `jobs`. `None` while the cluster doesn't have the step.
        self.record = record
        #: The step as a lease call sends it.
        self.encoded = b""
        self.children = 0
        #: Whether the handler expects the result of its only child instead of a list.
        self.is_single = False
        #: Converts the stored result. A `children` step has one function per child.

        self.rebuild: Sequence[Rebuild] = ()
        #: The record that a `run` step has once it has committed.
        self.outcome: Fields = {}
        #: Whether the step's code is running, and whether that code has called another step.

        self.is_running = False
        self.has_nested_step = False
        #: For a `run` step: the call of its function, the conversion of its result, and its own limits.

        self.code: Callable[[], Any] = lambda: None
        self.is_async = False
        self.encode_result: Callable[[Any], Any] = lambda result: result
        self.options = StepOptions()
        self.started_at = math.inf
        #: Whether the end of the step's code has been decided, so that a later result or error is discarded.

        self.is_settled = False
        #: Why the step's code must stop, and the function that cancels the code if that is possible.
        self.stop_cause: StopCause | None = None
        self.interrupt: Callable[[], object] = lambda: None
        #: For a sleep, its duration.

        self.sleep_s = 0.0
        #: For a wait for a signal, the signal's name.
        self.signal: str | None = None
        #: For a `run` step that has failed in earlier runs, how often it has, and when its backoff ends.
        self.failures = 0
        self.due_at: float | None = None

        #: Returns the undo with the step's arguments. The cluster may have yet to store that there is one.
        self.undo: Callable[[], Callable[..., Any]] | None = None
        self.undo_takes_result = False
        self.must_declare_undo = False

    @property
    def order(self) -> float:
        """The position of the step's outcome among all outcomes, or infinity if the step has none."""
        order: float = (self.record or {}).get("order", math.inf)
        return order

    @property
    def status(self) -> str | None:
        return (self.record or {}).get("status")

    @property
    def deadline(self) -> float:
        """When the step's own time limit expires."""
        return math.inf if self.options.timeout_s is None else self.started_at + self.options.timeout_s

    def with_outcome(self, outcome: Fields) -> Step:
        """Returns an entry for a lease call that ends this step without its code or wait."""
        ended = Step(self.name, self.type, None)
        ended.outcome = outcome
        ended.encode({**outcome, "children": self.children} if self.type == "children" else outcome)
        return ended

    def encode(self, fields: Mapping[str, Any]) -> None:
        self.encoded = to_json({"name": self.name, "type": self.type, **fields})

    def child_results(self, stored: Fields | None = None) -> list[JobResult]:
        records = (stored or self.record or {}).get("jobs", ())
        return [JobResult(record, rebuild) for record, rebuild in zip(records, self.rebuild)]

    def failure(self) -> StepFailed:
        record = self.record or {}
        if record["status"] == "timeout":
            return StepTimedOut(
                self.name, f"the signal {record.get('signal', self.name)!r} did not arrive in time", timed_out=True
            )

        # A step that has its own error lists its children only for its undo.
        children = [] if record.get("error") else self.child_results()
        failed = [child for child in children if child.status != "success"]
        if record.get("reason") == "canceled" or not failed:
            details: Fields = {name: record.get(name) for name in ("error_type", "reason", "data")}
            # A final run can fail a wait with the job's time limit, which must not look like the wait's own timeout.
            error_class = StepTimedOut if details["reason"] == "time" and self.type == "run" else StepFailed
            return error_class(self.name, record.get("error", ""), **details)
        error = f"{len(failed)} of its {len(children)} children did not succeed; {failed[0].describe()}"
        return StepFailed(self.name, error, children=children)


def count_for_call(steps: Sequence[Step]) -> int:
    """Returns how many of the first steps fit into one lease call."""
    size = children = 0
    for count, step in enumerate(steps):
        size = size + len(step.encoded)
        children = children + step.children
        if count and (size > BYTES_PER_CALL or children > CHILDREN_PER_CALL):
            return count
    return len(steps)


def encode_call(verb: str, steps: Sequence[Step], fields: Mapping[str, Any] | None = None) -> str:
    """Returns the members of a `record` or `suspend` call."""
    members = f'"do":"{verb}","steps":[{b",".join(step.encoded for step in steps).decode()}]'
    return f"{members},{to_json(fields)[1:-1].decode()}" if fields else members
