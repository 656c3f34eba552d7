"""Encodes and rebuilds the arguments and results of one function.

A value that is valid JSON, possibly after the client's `encode`, travels unmarked and arrives as JSON. Any other value is encoded
from its annotation and marked, and only marked values are rebuilt. A function with a plain kind shares its jobs with other
languages, so its values are never marked and always rebuilt.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from .. import _results
from .._codec import unset_fields
from .._introspection import signature
from ..worker.task import Task
from .options import Invocation, arguments

if TYPE_CHECKING:
    from .._codec.base import Converter

Parameter = inspect.Parameter

VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
RESULT = "return"


class FunctionValues:
    """The converters of one function. Annotations are evaluated on first use, after their module has finished loading."""

    def __init__(self, body: Callable[..., Any], plain: Callable[[Any], Any]) -> None:
        self._body = body
        self._plain = plain
        self._converters: dict[str, Converter] = {}

    def encode_call(self, args: Sequence[Any], kwargs: Mapping[str, Any], *, is_keyed: bool = False) -> dict[str, Any]:
        """Returns a copy of the arguments for an invocation. `typed` lists the positions and keywords of the marked values."""
        with suppress(TypeError):
            call: dict[str, Any] = self._plain({"args": args, "kwargs": kwargs})
            return call

        typed: dict[int | str, Any] = {}

        def encode(slot: int | str, value: Any) -> Any:
            with suppress(TypeError):
                return self._plain(value)
            typed[slot] = value
            return self._encode(self._parameter(slot), value)

        positional = [encode(position, value) for position, value in enumerate(args)]
        keywords = {name: encode(name, value) for name, value in kwargs.items()}
        call = {"args": positional, "kwargs": keywords, "typed": list(typed)}

        if is_keyed:  # Every try of an idempotency key must have the same bytes, even across an upgrade.
            unset_fields.warn_if_any(typed, "an argument of a call with an idempotency key")
        elif unset := unset_fields.collect(typed):
            call["unset"] = unset
        return call

    def decode_call(self, call: Invocation, task: Task) -> tuple[list[Any], dict[str, Any]]:
        """Returns the positional and keyword arguments of an invocation."""
        args = arguments(call, task)
        kwargs = {**call.get("kwargs", {})}
        typed = call.get("typed", ())
        if call.get("takes_result"):
            args[0], is_typed = _results.unwrap(task.id, args[0])
            typed = [0] if is_typed else []
        if not typed:
            return args, kwargs

        args = [self.decode_argument(position, data) if position in typed else data for position, data in enumerate(args)]
        kwargs = {name: self.decode_argument(name, data) if name in typed else data for name, data in kwargs.items()}
        if "unset" in call:
            unset_fields.restore(dict([*enumerate(args), *kwargs.items()]), call["unset"])
        return args, kwargs

    def encode_argument(self, slot: int | str, value: Any) -> Any:
        data = self._encode(self._parameter(slot), value)
        unset_fields.warn_if_any(value, "the payload of a plain kind")
        return data

    def decode_argument(self, slot: int | str, data: Any) -> Any:
        return self._decode(self._parameter(slot), data)

    def encode_result(self, value: Any) -> Any:
        """Returns the result to store, which is marked unless it is valid JSON."""
        try:
            return self._plain(value)
        except TypeError:
            return _results.typed(self.encode_unmarked_result(value))

    def encode_unmarked_result(self, value: Any) -> Any:
        data = self._encode(RESULT, value)
        unset_fields.warn_if_any(value, "a result")
        return data

    def decode_result(self, data: Any) -> Any:
        return self._decode(RESULT, data)

    def _encode(self, name: str, value: Any) -> Any:
        return self._plain(self._convert(name, "encode", lambda converter: converter.encode(value, self._plain)))

    def _decode(self, name: str, data: Any) -> Any:
        return self._convert(name, "decode", lambda converter: converter.decode(data))

    def _convert(self, name: str, verb: str, convert: Callable[[Converter], Any]) -> Any:
        # Most programs pass only JSON, and these imports would slow the startup of every worker process.
        from .._codec.annotations import converter_for  # noqa: PLC0415
        from .._codec.base import Mismatch  # noqa: PLC0415

        if name not in self._converters:
            parameter = self._signature.parameters.get(name)
            declared = self._signature.return_annotation if name == RESULT else Parameter.empty
            self._converters[name] = converter_for(parameter.annotation if parameter else declared, self._namespace)
        try:
            return convert(self._converters[name])
        except Mismatch as error:
            subject = "the result" if name == RESULT else f"the argument {name}"
            direction = "as" if verb == "encode" else "from"
            raise TypeError(f"cannot {verb} {subject} {direction} JSON: {error}") from None

    def _parameter(self, slot: int | str) -> str:
        """Returns the name of the parameter that receives an argument."""
        parameters = list(self._signature.parameters.values())
        if isinstance(slot, int):
            named = [parameter for parameter in parameters if parameter.kind < Parameter.VAR_POSITIONAL][slot : slot + 1]
        else:
            named = [
                parameter
                for parameter in parameters
                if parameter.name == slot and parameter.kind not in (*VARIADIC, Parameter.POSITIONAL_ONLY)
            ]
        rest = [parameter for parameter in parameters if parameter.kind == VARIADIC[isinstance(slot, str)]]
        return next((parameter.name for parameter in named + rest), repr(slot))

    @functools.cached_property
    def _signature(self) -> inspect.Signature:
        try:
            outer = signature(self._body, follow_wrapped=False)
            # A wrapper that only forwards its arguments has the signature of the wrapped function.
            only_forwards = all(parameter.kind in VARIADIC for parameter in outer.parameters.values())
            return signature(self._body) if only_forwards else outer
        except ValueError:  # Some C functions have no signature.
            return inspect.Signature()

    @property
    def _namespace(self) -> dict[str, Any]:
        body = inspect.unwrap(self._body)
        if isinstance(body, functools.partial):
            body = inspect.unwrap(body.func)
        return getattr(body, "__globals__", {})
