"""Descriptions of steps that have not been called, which a race consists of."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from ..outcomes import _seconds
from .step import Step, StepOptions

if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    from .child_job import ChildJob
    from .rules import RunRules

    P = ParamSpec("P")


class Branch(NamedTuple):
    """One step of a race."""

    name: str
    enter: Callable[[RunRules], Step]
    #: Converts the step's result for the handler.
    convert: Callable[[Any], Any] = lambda result: result


class Winner(NamedTuple):
    """The branch of a race that had the first outcome."""

    key: Any
    value: Any


class Branches:
    """The methods of `task.branch`, which take the same arguments as those of the task, but only describe a step."""

    def __init__(self, options: StepOptions | None = None) -> None:
        self._options = options or StepOptions()

    def using(
        self, *, timeout_s: float | timedelta | None = None, retries: int | None = None, compensation: bool = False
    ) -> Branches:
        """See `Task.using`."""
        seconds = None if timeout_s is None else _seconds(timeout_s)
        if seconds is not None and not 0 < seconds < math.inf:
            raise ValueError(f"invalid timeout_s {timeout_s!r}: expected a positive number of seconds")
        if retries is not None and not (isinstance(retries, int) and retries >= 0):
            raise ValueError(f"invalid retries {retries!r}: expected an integer that is not negative")
        return Branches(StepOptions(seconds, retries, compensation))

    def _for_waits(self) -> Branches:
        if self._options.timeout_s is not None or self._options.retries is not None:
            raise TypeError("cannot give a wait its own timeout_s or retries: set them on the child, or race it against a sleep")
        return self

    def step(self, name: str, function: Callable[P, Any], /, *args: P.args, **kwargs: P.kwargs) -> Branch:
        return Branch(name, lambda run: run.enter_run_step(name, function, partial(function, *args, **kwargs), self._options))

    def all(self, name: str, jobs: Iterable[ChildJob[Any] | Mapping[str, Any]]) -> Branch:
        return Branch(name, lambda run: run.with_options(run.children(name, jobs), self._options))

    def call(self, name: str, job: ChildJob[Any] | Mapping[str, Any]) -> Branch:
        return self.all(name, [job])._replace(convert=lambda results: results[0])

    def sleep(self, name: str, duration: float | timedelta) -> Branch:
        return Branch(name, lambda run: run.with_options(run.sleep(name, duration), self._options))

    def wait_for(self, name: str, *, timeout: float | timedelta | None = None, signal: str | None = None) -> Branch:
        return Branch(name, lambda run: run.with_options(run.signal(name, signal, timeout), self._options))


def enter_race(run: RunRules, branches: Mapping[Any, Branch]) -> list[Step]:
    if not branches or not all(isinstance(branch, Branch) for branch in branches.values()):
        run.reject("race", 'expected at least one branch, each such as `task.branch.sleep("limit", 60)`')
    return [branch.enter(run) for branch in branches.values()]


def winner_of(branches: Mapping[Any, Branch], step: Step, result: Any) -> Winner:
    return next(Winner(key, branch.convert(result)) for key, branch in branches.items() if branch.name == step.name)
