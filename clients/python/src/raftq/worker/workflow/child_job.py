"""A child job whose result has a known type."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from ...spec import Spec

if TYPE_CHECKING:
    from ..task import Task

T = TypeVar("T")


class ChildJob(ABC, Generic[T]):
    """What a workflow needs from a `raftq.ChildCall`, such as `resize.with_args(path)`."""

    spec: Spec

    @abstractmethod
    def rebuild(self, data: Any, is_typed: bool) -> T:
        """Converts the JSON form of the job's result."""

    def _spec_without_defaults(self) -> Mapping[str, Any]:
        """Returns the spec without the fields of its arguments that have their default values."""
        return self.spec

    def _continuation_spec(self, task: Task) -> Mapping[str, Any]:
        """Returns the spec with which `task` continues."""
        return self.spec
