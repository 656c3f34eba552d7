"""Descriptions of steps that have not been called, which a race consists of."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from datetime import timedelta
from typing import TYPE_CHECKING, Any, NamedTuple, Optional, overload

from ...spec import collect_specs
from ..outcomes import _seconds
from .captures import pin_variables
from .step import Step, StepOptions

if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    from .child_job import ChildJob
    from .rules import RunRules

    P = ParamSpec("P")
    Undo = Optional[Callable[..., Any]]


class Branch(NamedTuple):
    """One step of a race."""

    name: str
    enter: Callable[[RunRules], Step]


class Winner(NamedTuple):
    """The branch of a race that had the first outcome."""

    key: Any
    value: Any


class Branches:
    """The methods of `task.branch`, which take the same arguments as those of the task, but only describe a step."""

    def __init__(self, options: StepOptions | None = None) -> None:
        self._options = options or StepOptions()

    def using(self, *, timeout_s: float | timedelta | None = None, retries: int | None = None, **unknown: None) -> Branches:
        """See `Task.using`."""
        for name in unknown:
            raise TypeError(f"cannot use the option {name}: there is no such option")
        seconds = None if timeout_s is None else _seconds(timeout_s)
        if seconds is not None and not 0 < seconds < math.inf:
            raise ValueError(f"invalid timeout_s {timeout_s!r}: expected a positive number of seconds")
        if retries is not None and not (isinstance(retries, int) and retries >= 0):
            raise ValueError(f"invalid retries {retries!r}: expected an integer that is not negative")
        return Branches(StepOptions(seconds, retries))

    def _for_waits(self) -> Branches:
        if self._options.timeout_s is not None or self._options.retries is not None:
            raise TypeError("cannot give a wait its own timeout_s or retries: set them on the child, or race it against a sleep")
        return self

    @overload
    def step(self, name: str, function: Callable[..., Any], /, *args: Any, undo: Undo, **kwargs: Any) -> Branch: ...

    @overload
    def step(self, name: str, function: Callable[P, Any], /, *args: P.args, **kwargs: P.kwargs) -> Branch: ...

    def step(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Branch:
        if "undo" in kwargs:
            kwargs["undo"] = pin_variables(kwargs["undo"])
        return Branch(name, lambda run: run.run_step(name, function, args, kwargs, self._options))

    def all(self, name: str, jobs: Iterable[ChildJob[Any] | Mapping[str, Any]], *, undo: Undo = None) -> Branch:
        children = collect_specs(jobs)
        undo = pin_variables(undo)
        return Branch(name, lambda run: run.children(name, children, undo, is_single=False))

    def call(self, name: str, job: ChildJob[Any] | Mapping[str, Any], *, undo: Undo = None) -> Branch:
        undo = pin_variables(undo)
        return Branch(name, lambda run: run.children(name, [job], undo, is_single=True))

    def sleep(self, name: str, duration: float | timedelta) -> Branch:
        return Branch(name, lambda run: run.sleep(name, duration))

    def wait_for(self, name: str, *, timeout: float | timedelta | None = None, signal: str | None = None) -> Branch:
        return Branch(name, lambda run: run.signal(name, signal, timeout))


def enter_race(run: RunRules, branches: Mapping[Any, Branch]) -> list[Step]:
    if not branches or not all(isinstance(branch, Branch) for branch in branches.values()):
        run.reject("race", 'expected at least one branch, each such as `task.branch.sleep("limit", 60)`')
    return [branch.enter(run) for branch in branches.values()]


def winner_of(branches: Mapping[Any, Branch], step: Step, result: Any) -> Winner:
    return next(Winner(key, result) for key, branch in branches.items() if branch.name == step.name)
