"""The converters for collections, optional values and aliases."""

from __future__ import annotations

import functools
import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from typing import Any

from .base import Converter, Encoding, Mismatch, at


class Items(Converter):
    """A collection whose items have one type. `build` creates an instance of `declared` from a list."""

    def __init__(self, item: Converter, declared: type, build: Callable[[list[Any]], Any]) -> None:
        self._declared = declared
        self._item = item
        self._build = build

    def encode(self, value: Any, encoding: Encoding) -> Any:
        if not isinstance(value, Collection) or isinstance(value, (str, bytes, Mapping)):
            raise Mismatch.expected("a collection", value)
        items = self._item.encode_all(list(value), encoding)
        if self._build is not list:
            encoding.needs_annotation = True

        # A list is all that an annotation such as `Iterable` promises. Most others keep their class, and need no check.
        is_list = self._build is list and isinstance(value, (self._declared, tuple))
        if not (is_list or (type(value) is self._build and not isinstance(value, AbstractSet))):
            rebuilt = self.decode(items)
            if rebuilt != value:
                raise Mismatch.changed(value, rebuilt)

        # The order of a set differs between processes, but unique and idempotency keys require the same bytes.
        return sorted(items, key=json.dumps) if isinstance(value, AbstractSet) else items

    def decode(self, data: Any) -> Any:
        if not isinstance(data, list):
            raise Mismatch.expected("an array", data)
        items = self._item.decode_all(data)
        try:
            return self._build(items)
        except TypeError as error:
            raise Mismatch(f"cannot build a set: {error}; declare the type of its items") from None


class FixedTuple(Converter):
    """A tuple with a separate type for each position."""

    def __init__(self, items: Sequence[Converter], build: Callable[[list[Any]], Any]) -> None:
        self._items = items
        self._build = build

    def encode(self, value: Any, encoding: Encoding) -> Any:
        if not isinstance(value, tuple):
            raise Mismatch.expected("a tuple", value)
        encoding.needs_annotation = True
        return [at(step, converter.encode, item, encoding) for step, converter, item in self._pairs(value)]

    def decode(self, data: Any) -> Any:
        return self._build([at(step, converter.decode, item) for step, converter, item in self._pairs(data)])

    def _pairs(self, items: Any) -> Iterator[tuple[str, Converter, Any]]:
        if not isinstance(items, (list, tuple)) or len(items) != len(self._items):
            raise Mismatch.expected(f"{len(self._items)} items", items)
        return ((f"[{index}]", *pair) for index, pair in enumerate(zip(self._items, items)))


class Dictionary(Converter):
    """A mapping. A key whose JSON form is not a string, such as a number, is stored as the text of that form."""

    def __init__(self, key: Converter, item: Converter, build: type) -> None:
        self._key = key
        self._item = item
        self._build = build

    def encode(self, value: Any, encoding: Encoding) -> Any:
        if not isinstance(value, Mapping):
            raise Mismatch.expected("a mapping", value)
        encoding.needs_annotation |= self._build is not dict
        data = {}
        unchanged_types = self._item.unchanged_types
        for key, item in value.items():
            text = key if type(key) is str and str in self._key.unchanged_types else self._encode_key(key, encoding)
            data[text] = item if type(item) in unchanged_types else at(f"[{key!r}]", self._item.encode, item, encoding)
        return data

    def decode(self, data: Any) -> Any:
        if not isinstance(data, dict):
            raise Mismatch.expected("an object", data)
        items = {self._decode_key(key): at(f"[{key!r}]", self._item.decode, item) for key, item in data.items()}
        return items if self._build is dict else self._build(items)

    def _encode_key(self, key: Any, encoding: Encoding) -> str:
        data = self._key.encode(key, encoding)
        text = data if isinstance(data, str) else json.dumps(data)
        rebuilt = self._decode_key(text)
        if rebuilt != key:
            raise Mismatch(f"the key {key!r} would arrive as {rebuilt!r}; declare one type for the keys, as in dict[int, str]")
        encoding.needs_annotation |= text is not data
        return text

    def _decode_key(self, text: str) -> Any:
        try:
            return self._key.decode(text)
        except Mismatch:
            with suppress(ValueError):
                return self._key.decode(json.loads(text))
            raise


class Nullable(Converter):
    """An optional value."""

    def __init__(self, inner: Converter) -> None:
        self._inner = inner
        self.unchanged_types = inner.unchanged_types | {type(None)}

    def encode(self, value: Any, encoding: Encoding) -> Any:
        return None if value is None else self._inner.encode(value, encoding)

    def decode(self, data: Any) -> Any:
        return None if data is None else self._inner.decode(data)


class Deferred(Converter):
    """A type alias, which is evaluated on first use because it can refer to itself."""

    def __init__(self, load: Callable[[], Converter]) -> None:
        self._load = functools.cache(load)

    def encode(self, value: Any, encoding: Encoding) -> Any:
        return self._load().encode(value, encoding)

    def decode(self, data: Any) -> Any:
        return self._load().decode(data)
