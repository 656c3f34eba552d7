"""What a worker needs from `raftq.Client`, which creates workers and therefore belongs to a higher layer."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from .._submission import SubmitHooks
from .._transport.nodes import NodeSelector
from .._transport.session import Session
from .._wire.request import Request

if TYPE_CHECKING:
    from .failures import FailureHooks

T = TypeVar("T")


class ResultCodec(Protocol):
    """Converts the results of one function to and from JSON."""

    def encode_step_result(self, value: Any) -> Any: ...

    def decode_step_result(self, data: Any, is_typed: bool) -> Any: ...


class WorkerFunctions(Protocol):
    """The parts of `FunctionRegistry` that also apply to custom workers."""

    failure_hooks: FailureHooks

    def result_codec(self, function: Callable[..., Any]) -> ResultCodec: ...

    def find(self, kind: str, args: Any) -> object | None: ...

    def rebuild_result(self, op: Mapping[str, Any], data: Any, *, is_typed: bool) -> Any: ...


class WorkerClient(Protocol):
    timeout: float
    _hooks: SubmitHooks
    _nodes: NodeSelector

    @property
    def functions(self) -> WorkerFunctions: ...

    @property
    def servers(self) -> str: ...

    @property
    def ca(self) -> str | None: ...

    @property
    def token(self) -> str | None: ...

    def call(self, call: Request[T], timeout: float | None = None) -> T: ...

    def session(self) -> Session: ...

    def enter_worker(self, name: str, **entry: object) -> None: ...

    def remove_worker(self, name: str) -> None: ...
