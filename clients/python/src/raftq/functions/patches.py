"""Makes a patch of a function's `delay`, as from `mock.patch("tasks.send.delay")`, also cover the variants from `using`.

Without that, a unit test would submit a real job as soon as the code under test sets an option.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from . import Function
    from .pending import Pending

#: The variant whose call is passing through a patch. A patch that calls the real `delay` must not drop the variant's options.
_variant: ContextVar[Function[..., Any] | None] = ContextVar("variant", default=None)


def is_patched(function: Function[..., Any]) -> bool:
    return "delay" in vars(_original_of(function))


def call_patch(variant: Function[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> Pending[Any]:
    token = _variant.set(variant)
    try:
        return _original_of(variant).delay(*args, **kwargs)
    finally:
        _variant.reset(token)


def called_variant(function: Function[..., Any]) -> Function[..., Any]:
    """Returns the function whose options apply to a call that has reached the real `delay` of `function`."""
    variant = _variant.get()
    return variant if variant is not None and _original_of(variant) is function else function


def _original_of(function: Function[..., Any]) -> Function[..., Any]:
    origin = function._origin  # noqa: SLF001
    return function if origin is None else _original_of(origin[0])
