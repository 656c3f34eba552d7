"""The converters for the parts of a value that have no annotation, or one that raftq cannot use."""

from __future__ import annotations

from typing import Any

from .._results import is_tagged
from . import tagged
from .base import Converter, Encoding, Mismatch
from .plain import LEAVES, NotExactJson, exact_copy, json_copy


class Untyped(Converter):
    """Passes JSON through, and tags the standard library's types. The tags mean nothing in a plain kind."""

    unchanged_types = LEAVES

    def __init__(self, *, is_plain_kind: bool) -> None:
        self._reads_tags = not is_plain_kind

    def encode(self, value: Any, encoding: Encoding) -> Any:
        try:
            data = json_copy(value, encoding.default)
        except TypeError as error:
            if not encoding.allows_tags:
                raise Mismatch(f"{error}; declare its type in an annotation") from None
            return self._tag(value, encoding)

        if self._reads_tags and is_tagged(data):
            raise Mismatch('this dictionary would be taken for a tagged value; rename its key "$raftq"')
        return data

    def decode(self, data: Any) -> Any:
        return tagged.decode(data) if self._reads_tags and is_tagged(data) else data

    def _tag(self, value: Any, encoding: Encoding) -> Any:
        encoding.needs_annotation = True
        try:
            return tagged.encode(value)
        except TypeError as error:
            raise Mismatch(f"{error}; declare its type in an annotation") from None


class Unsupported(Converter):
    """Accepts only JSON's own types, because the receiver might expect anything else to keep its class."""

    def __init__(self, annotation: object) -> None:
        self._name = getattr(annotation, "__name__", annotation)

    def encode(self, value: Any, encoding: Encoding) -> Any:
        encoding.has_unsupported_annotation = True
        try:
            return exact_copy(value)
        except (NotExactJson, TypeError):
            raise Mismatch(
                f"cannot rebuild a {type(value).__name__} from the annotation {self._name}; "
                "use a dataclass or a pydantic model, or declare and send a JSON type such as str"
            ) from None

    def decode(self, data: Any) -> Any:
        return data


class Unresolved(Converter):
    """Rejects all values, because the annotation can't be evaluated."""

    def __init__(self, annotation: object, cause: Exception) -> None:
        self._problem = f"cannot evaluate the annotation {annotation!r}: {cause}; define or import its types at module level"

    def encode(self, value: Any, encoding: Encoding) -> Any:
        encoding.has_unsupported_annotation = True
        raise Mismatch(self._problem)

    def decode(self, data: Any) -> Any:
        raise Mismatch(self._problem)
