"""Selects the converter for an annotation."""

from __future__ import annotations

import collections
import collections.abc
import dataclasses
import datetime
import enum
import inspect
import sys
import types
import typing
from collections.abc import Callable, Mapping
from pathlib import PurePath
from typing import Any, NamedTuple

from .._introspection import own_annotations
from .base import SCALARS, Converter, Float, enumeration, file_path, literal
from .containers import Deferred, Dictionary, FixedTuple, Items, Nullable
from .models import Model
from .parts import is_model
from .records import Dataclass, Field, Record
from .times import DateTime, Time
from .unions import OneOf
from .untyped import Unresolved, Unsupported, Untyped

UNIONS = (typing.Union, getattr(types, "UnionType", typing.Union))
#: These qualifiers are matched by name, because `typing_extensions` has its own versions.
QUALIFIERS = ("Annotated", "Final", "Required", "NotRequired", "ReadOnly")
#: The class to build for each kind of mapping.
MAPPINGS: dict[Any, type] = {
    **{kind: kind for kind in (dict, collections.Counter, collections.OrderedDict)},
    **dict.fromkeys((collections.abc.Mapping, collections.abc.MutableMapping), dict),
}
#: The class to build for each kind of collection.
COLLECTIONS: dict[Any, Callable[[list[Any]], Any]] = {
    **{kind: kind for kind in (list, tuple, set, frozenset, collections.deque)},
    **dict.fromkeys((collections.abc.Set, collections.abc.MutableSet), set),
    **dict.fromkeys((collections.abc.Sequence, collections.abc.MutableSequence), list),
    **dict.fromkeys((collections.abc.Collection, collections.abc.Iterable), list),
}
#: In a union, these members accept the JSON form of more specific types, so they are tried last.
GENERAL = (int, float, str, list, dict)


class Scope(NamedTuple):
    """What an annotation inherits from the annotations around it."""

    #: Whether other languages share the values, which therefore have only their conventional JSON forms.
    is_plain_kind: bool = False
    #: The converters that replace the type variables of a generic class or alias.
    variables: Mapping[Any, Converter] = {}

    @property
    def untyped(self) -> Untyped:
        return Untyped(is_plain_kind=self.is_plain_kind)


def converter_for(annotation: Any, namespace: dict[str, Any], scope: Scope) -> Converter:
    """Evaluates one annotation in `namespace`. A name that exists only for type checkers doesn't affect other annotations."""
    if annotation is inspect.Parameter.empty:
        return scope.untyped
    try:
        evaluated = _evaluate(annotation, namespace)
    except Exception as error:  # noqa: BLE001  An annotation can be any expression.
        return Unresolved(annotation, error)
    return _select(evaluated, namespace, scope)


def _evaluate(annotation: Any, namespace: dict[str, Any]) -> Any:
    holder = types.SimpleNamespace(__annotations__={"value": annotation})
    # Separate locals disable the cache of forward references, which all modules share.
    return typing.get_type_hints(holder, namespace, {}, include_extras=True)["value"]


def _select(annotation: Any, namespace: dict[str, Any], scope: Scope) -> Converter:  # noqa: C901, PLR0911
    def select(inner: Any) -> Converter:
        return _select(inner, namespace, scope)

    origin = typing.get_origin(annotation) or annotation
    arguments = typing.get_args(annotation)
    if origin is None:
        return SCALARS[type(None)]
    if isinstance(origin, (str, typing.ForwardRef)):  # A recursive alias refers to itself.
        return Deferred(lambda: converter_for(origin, namespace, scope))
    if isinstance(origin, typing.TypeVar):
        return scope.variables.get(origin) or Unsupported(origin)
    if arguments and _name_of(origin) in QUALIFIERS and origin.__module__.startswith("typing"):
        return select(arguments[0])

    if origin in UNIONS:
        members = sorted((argument for argument in arguments if argument is not type(None)), key=_generality)
        converters = sorted(map(select, members), key=_is_untyped)
        union = converters[0] if len(members) == 1 else OneOf(converters, can_mark=not scope.is_plain_kind)
        return union if len(members) == len(arguments) else Nullable(union)
    if _name_of(origin) == "Literal" and origin.__module__.startswith("typing"):
        return literal(arguments)
    if hasattr(origin, "__supertype__"):  # `NewType`
        return select(origin.__supertype__)
    if type(origin).__name__ == "TypeAliasType":
        bound = scope._replace(variables=dict(zip(origin.__type_params__, map(select, arguments))))
        return Deferred(lambda: converter_for(origin.__value__, _namespace_of(origin), bound))

    if not isinstance(origin, type) or origin in (Any, object):
        return scope.untyped if origin in (Any, object) else Unsupported(origin)
    if origin is tuple and arguments and arguments[-1] is not ...:
        return FixedTuple([select(argument) for argument in arguments], tuple)
    if origin in COLLECTIONS:
        return Items(select(arguments[0]) if arguments else scope.untyped, origin, COLLECTIONS[origin])
    if origin in MAPPINGS:
        key, item = [*map(select, arguments), scope.untyped, scope.untyped][:2]
        return Dictionary(key, item, MAPPINGS[origin])
    variables = dict(zip(getattr(origin, "__parameters__", ()), map(select, arguments)))
    return _for_class(origin, scope._replace(variables=variables))


def _for_class(kind: Any, scope: Scope) -> Converter:  # noqa: C901, PLR0911
    if kind in SCALARS:
        return SCALARS[kind]
    if kind is float:
        return Float(is_plain_kind=scope.is_plain_kind)
    if kind is datetime.datetime:
        return DateTime(names_zones=not scope.is_plain_kind)
    if kind is datetime.time:
        return Time()
    if issubclass(kind, PurePath):
        return file_path(kind)
    if issubclass(kind, enum.Enum):
        return enumeration(kind)
    if is_model(kind):
        return Model(kind)
    if hasattr(kind, "__dataclass_fields__"):
        return Dataclass(kind, lambda: _dataclass_fields(kind, scope), constructs=scope.is_plain_kind)
    if hasattr(kind, "__required_keys__"):
        return Record(kind, lambda: _typed_dict_fields(kind, scope))
    if issubclass(kind, tuple) and hasattr(kind, "_fields"):
        tuple_class: Any = kind
        return Deferred(
            lambda: FixedTuple([_member(tuple_class, name, scope) for name in tuple_class._fields], tuple_class._make)
        )
    return Unsupported(kind)


def _dataclass_fields(kind: Any, scope: Scope) -> dict[str, Field]:
    fields = {}
    for field in dataclasses.fields(kind):
        converter = _member(kind, field.name, scope)
        has_default = field.default is not dataclasses.MISSING or field.default_factory is not dataclasses.MISSING
        if field.default is None:
            converter = Nullable(converter)
        fields[field.name] = Field(converter, field.init and not has_default)
    return fields


def _typed_dict_fields(kind: Any, scope: Scope) -> dict[str, Field]:
    fields = {}
    for name, annotation in own_annotations(kind).items():
        # `__required_keys__` ignores the qualifiers in postponed annotations.
        is_required = name in kind.__required_keys__ and "NotRequired[" not in getattr(annotation, "__forward_arg__", "")
        fields[name] = Field(converter_for(annotation, _namespace_of(kind), scope), is_required)
    return fields


def _member(kind: type, name: str, scope: Scope) -> Converter:
    """Returns the converter for an attribute, whose annotation may be in a base class from another module."""
    for owner in kind.__mro__:
        annotations = own_annotations(owner)
        if name in annotations:
            nested = {key: value for key, value in vars(owner).items() if isinstance(value, type)}
            parameters = {parameter.__name__: parameter for parameter in getattr(owner, "__type_params__", ())}
            namespace = {**_namespace_of(owner), owner.__name__: owner, **nested, **parameters}
            return converter_for(annotations[name], namespace, _scope_of_base(kind, owner, scope))
    return scope.untyped


def _scope_of_base(kind: type, owner: type, scope: Scope) -> Scope:
    """Binds the type variables of `owner` as the bases of `kind` do, as in `class ModeBox(Box[Mode])`."""
    if kind is owner:
        return scope

    for base in vars(kind).get("__orig_bases__", kind.__bases__):
        origin: Any = typing.get_origin(base) or base
        if owner in getattr(origin, "__mro__", ()):
            arguments = [converter_for(argument, _namespace_of(kind), scope) for argument in typing.get_args(base)]
            variables = dict(zip(getattr(origin, "__parameters__", ()), arguments))
            return _scope_of_base(origin, owner, scope._replace(variables=variables))
    return scope


def _namespace_of(definition: Any) -> dict[str, Any]:
    return getattr(sys.modules.get(definition.__module__), "__dict__", {})


def _name_of(form: Any) -> object:
    return getattr(form, "__name__", None) or getattr(form, "_name", None)


def _is_untyped(converter: Converter) -> bool:
    return isinstance(converter, (Untyped, Unsupported))


def _generality(member: Any) -> int:
    return GENERAL.index(member) if member in GENERAL else -1
