"""Compares the calls of a replay with its history."""

from __future__ import annotations

from collections.abc import Collection

from ..._wire.request import Fields
from .methods import Suspended

NAMED_STEPS_MAX = 10
WAYS_OUT = "roll the code back, branch on `task.changed`, or use `raftq retry --from STEP` or `raftq retry --accept-code`"


class Diverged(Suspended):
    """Ends a run whose code differs from the job's history. The cluster tries again later."""

    def __init__(self, steps: Collection[str], cause: str, hint: str = WAYS_OUT) -> None:
        super().__init__(f"{cause}; {hint}")
        self.fields: Fields = {"steps": list(steps)[:NAMED_STEPS_MAX], "message": str(self)}


def skipped(steps: Collection[str]) -> Diverged:
    return Diverged(steps, f"the handler has not called the stored steps {list_steps(steps)}")


def difference(record: Fields, call: Fields) -> str | None:
    """Describes how a call differs from the record of its step."""
    compared = ["type", "children", "signal", "digest"]
    if record.get("optional") and record["status"] != "waiting":
        del compared[1 if record["status"] == "started" else 2 :]
    elif record["status"] == "error":
        compared.remove("signal")  # A final run can fail a wait that never opened.

    for name in compared:
        if record.get(name, call.get(name)) != call.get(name):
            change = f"{name} {record[name]!r}, and now has {call.get(name)!r}"
            return "was stored with " + ("other children, or in another order" if name == "digest" else change)
    return None


def list_steps(names: Collection[str]) -> str:
    listed = ", ".join(map(repr, list(names)[:NAMED_STEPS_MAX]))
    return listed if len(names) <= NAMED_STEPS_MAX else f"{listed} and {len(names) - NAMED_STEPS_MAX} more"
