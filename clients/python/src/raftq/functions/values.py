"""Encodes and rebuilds the arguments and results of one function.

A value that consists of JSON's own types is already what a direct call would receive, so it travels as it is. Any other value is
encoded by its annotation, or else by tags that name its types, and is marked if the receiver must rebuild it. A function with a
plain kind shares its jobs with other languages, so its values are never marked and always rebuilt.
"""

from __future__ import annotations

import enum
import functools
import inspect
from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Union

from .. import _results
from .._codec import unset_fields
from .._codec.parts import types_in
from .._codec.plain import NotExactJson, exact_copy, json_copy
from .._introspection import signature
from ..worker.task import Task
from .callee import callee_of
from .options import Invocation, arguments

if TYPE_CHECKING:
    from .._codec.base import Converter, Encoding
    from ..client import Client

Parameter = inspect.Parameter

VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
#: The position or the keyword of an argument, or else `RESULT`.
Slot = Union[int, str, None]
RESULT: Final = None
#: Marks the result of a lambda that must be rebuilt from the annotation of its callee.
CALLEE = "callee"


class Encoded(NamedTuple):
    data: Any
    #: Whether the receiver must rebuild the value from its annotation.
    is_typed: bool = False
    may_have_unset_fields: bool = False
    has_tags: bool = False
    typed_dicts: Container[int] = ()


class OutdatedCode(Exception):
    """This version of a function cannot receive a call whole."""


class FunctionValues:
    """The converters of one function. Annotations are evaluated on first use, after their module has finished loading."""

    _tags_values = True

    def __init__(self, body: Callable[..., Any], default: Callable[[Any], Any] | None) -> None:
        """`default` is the client's `encode`."""
        self._body = body
        self._default = default
        self._converters: dict[tuple[str, bool], Converter] = {}

    def encode_call(self, args: Sequence[Any], kwargs: Mapping[str, Any], *, allows_fragments: bool = False) -> dict[str, Any]:
        """Returns a copy of the arguments for an invocation. `typed` lists the positions and keywords of the marked values."""
        values: dict[int | str, Any] = dict([*enumerate(args), *kwargs.items()])
        encoded = {slot: self._encode(slot, value, allows_fragments) for slot, value in values.items()}
        call: dict[str, Any] = {
            "args": [encoded[position].data for position in range(len(args))],
            "kwargs": {name: encoded[name].data for name in kwargs},
        }

        typed = [slot for slot in values if encoded[slot].is_typed]
        if not typed:
            return call
        from .._codec import given_fields  # noqa: PLC0415

        # A worker of 0.16.0 would pass the tags to the function, but fails a call whose `typed` is not a list.
        has_tags = any(encoded[slot].has_tags for slot in typed)
        call.update({"typed": True, "tagged": typed} if has_tags else {"typed": typed})

        if unset := unset_fields.collect({slot: values[slot] for slot in typed if encoded[slot].may_have_unset_fields}):
            call["unset"] = unset
        trees = [given_fields.collect([values[slot]], encoded[slot].typed_dicts) for slot in typed]
        if any(trees):
            call["given"] = trees
        return call

    def decode_call(self, call: Invocation, task: Task) -> tuple[list[Any], dict[str, Any]]:
        """Returns the positional and keyword arguments of an invocation. Raises `OutdatedCode` if they lack a given field."""
        args = arguments(call, task)
        kwargs = {**call.get("kwargs", {})}
        typed = call.get("tagged") or call.get("typed", ())
        if call.get("takes_result"):
            args[0], is_typed = _results.unwrap(task.id, args[0])
            typed = [0] if is_typed else []
        if not typed:
            return args, kwargs

        args = [self._decode(position, data) if position in typed else data for position, data in enumerate(args)]
        kwargs = {name: self._decode(name, data) if name in typed else data for name, data in kwargs.items()}
        values: dict[int | str, Any] = dict([*enumerate(args), *kwargs.items()])
        if "unset" in call:
            unset_fields.restore(values, call["unset"])
        for slot, given in zip(typed, call.get("given", ())):
            self._check_fields(slot, values.get(slot), given)
        return args, kwargs

    def _check_fields(self, slot: Slot, value: Any, given: Any) -> None:
        from .._codec import given_fields  # noqa: PLC0415

        if path := given_fields.find_dropped([value], given):
            raise OutdatedCode(f"{self._describe(slot)} has no field {path}")

    def encode_result(self, value: Any, *, allows_fragments: bool = False) -> Any:
        """Returns the result to store, which is marked if it must be rebuilt."""
        encoded = self._encode(RESULT, value, allows_fragments)
        # Without a marker of its own, the result would be taken for a marker.
        if _results.is_marked(encoded.data) and not encoded.has_tags:
            return _results.typed(self.encode_annotated_result(value))
        return _results.typed(encoded.data) if encoded.is_typed else encoded.data

    def encode_annotated_result(self, value: Any) -> Any:
        """Returns the unmarked JSON form from which `decode_result` rebuilds the value."""
        data = self._convert(RESULT, value, self._encoding(), is_plain_kind=False).data
        if _results.is_tagged(data):
            raise TypeError(f"cannot encode the result as JSON: it would be taken for a tagged value; rename {_results.MARK}")
        return data

    @property
    def has_result_annotation(self) -> bool:
        return self._signature.return_annotation is not Parameter.empty

    def decode_result(self, data: Any) -> Any:
        return self._decode(RESULT, data)

    def encode_plain_kind(self, slot: Slot, value: Any) -> Any:
        """Encodes the payload or the result of a plain kind."""
        return self._convert(slot, value, self._encoding(), is_plain_kind=True).data

    def decode_plain_kind(self, slot: Slot, data: Any) -> Any:
        return self._decode(slot, data, is_plain_kind=True)

    def _encode(self, slot: Slot, value: Any, allows_fragments: bool) -> Encoded:
        with suppress(NotExactJson):
            return Encoded(exact_copy(value, allows_fragments=allows_fragments))

        encoding = self._encoding()
        try:
            return self._convert(slot, value, encoding, is_plain_kind=False)
        except TypeError:
            # An annotation that is wrong is no reason to reject what arrives intact.
            with suppress(TypeError):
                if not encoding.has_unsupported_annotation and _is_intact(value, data := json_copy(value)):
                    return Encoded(data)
            # The client's `encode` may convert a value to the type that the receiver has declared, such as a UUID to `str`.
            with suppress(TypeError):
                if self._default is not None and self._is_declared(slot, data := json_copy(value, self._default)):
                    return Encoded(data)
            if not self._tags_values:
                raise

        # Tags come last, because every other form is part of the unique keys and the step digests that are stored.
        return self._convert(slot, value, self._encoding(allows_tags=True), is_plain_kind=False)

    def _encoding(self, *, allows_tags: bool = False) -> Encoding:
        # Most programs pass only JSON, and the converters' imports would slow the startup of every worker process.
        from .._codec.base import Encoding  # noqa: PLC0415

        return Encoding(self._default, allows_tags=allows_tags)

    def _is_declared(self, slot: Slot, data: Any) -> bool:
        """Returns whether the annotation describes JSON data as it is. Raises `TypeError` for a mismatch."""
        from .._codec.base import Encoding  # noqa: PLC0415

        encoding = Encoding()
        self._converter(slot, is_plain_kind=False).encode(data, encoding)
        return not (encoding.needs_annotation or encoding.has_unsupported_annotation)

    def _convert(self, slot: Slot, value: Any, encoding: Encoding, *, is_plain_kind: bool) -> Encoded:
        from .._codec.base import Mismatch  # noqa: PLC0415

        try:
            data = self._converter(slot, is_plain_kind=is_plain_kind).encode(value, encoding)
        except (Mismatch, RecursionError) as error:
            raise TypeError(f"cannot encode {self._describe(slot)} as JSON: {error}") from None
        return Encoded(
            data, encoding.needs_annotation, encoding.may_have_unset_fields, encoding.allows_tags, encoding.typed_dicts
        )

    def _decode(self, slot: Slot, data: Any, *, is_plain_kind: bool = False) -> Any:
        from .._codec.base import Mismatch  # noqa: PLC0415

        try:
            return self._converter(slot, is_plain_kind=is_plain_kind).decode(data)
        except Mismatch as error:
            raise TypeError(f"cannot decode {self._describe(slot)} from JSON: {error}") from None

    def _converter(self, slot: Slot, *, is_plain_kind: bool) -> Converter:
        from .._codec.annotations import Scope, converter_for  # noqa: PLC0415

        name = "return" if slot is RESULT else self._parameter(slot)
        if (name, is_plain_kind) not in self._converters:
            parameter = self._signature.parameters.get(name)
            declared = self._signature.return_annotation if slot is RESULT else Parameter.empty
            annotation = parameter.annotation if parameter else declared
            self._converters[name, is_plain_kind] = converter_for(annotation, self._namespace, Scope(is_plain_kind))
        return self._converters[name, is_plain_kind]

    def _describe(self, slot: Slot) -> str:
        return "the result" if slot is RESULT else f"the argument {self._parameter(slot)}"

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


class StepValues(FunctionValues):
    """The converters of a step's function. Only the whole result is tagged there, and can also contain job handles."""

    _tags_values = False

    def __init__(self, body: Callable[..., Any], default: Callable[[Any], Any] | None, client: Client) -> None:
        super().__init__(body, default)
        self._client = client
        # The lambda's variables can change before an undo reads the result.
        self._callee = callee_of(body)

    def encode_step_result(self, value: Any) -> Any:
        try:
            return self.encode_result(value)
        except TypeError as error:
            from .._codec import tagged  # noqa: PLC0415
            from . import handles  # noqa: PLC0415

            with suppress(TypeError):
                return tagged.encode(value, functools.partial(handles.encode, self._client))
            with suppress(TypeError):
                return {_results.MARK: CALLEE, "value": self._callee_values().encode_annotated_result(value)}
            if getattr(self._body, "__name__", None) == "<lambda>" and "annotation" in str(error):
                advice = "a lambda cannot have one, so pass an annotated function, as in `task.step(name, function, *args)`"
                raise TypeError(f"{error}; {advice}") from None
            raise

    def decode_step_result(self, data: Any, is_typed: bool) -> Any:
        if is_typed:
            return self.decode_result(data)
        if not _results.is_marked(data):
            return data
        if data[_results.MARK] == CALLEE:
            return self._callee_values().decode_result(data["value"])
        from .._codec import tagged  # noqa: PLC0415
        from . import handles  # noqa: PLC0415

        return tagged.decode(data, functools.partial(handles.decode, self._client))

    def _callee_values(self) -> FunctionValues:
        values = None if self._callee is None else FunctionValues(self._callee, None)
        if values is None or not values.has_result_annotation:
            raise TypeError("cannot rebuild the result: the step's lambda no longer calls an annotated function")
        return values


def _is_intact(value: Any, data: Any) -> bool:
    if any(issubclass(kind, (enum.Enum, tuple)) and kind is not tuple for kind in types_in([value])):
        return False
    return bool(data == value)
