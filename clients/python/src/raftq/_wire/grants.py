"""Decodes claimed jobs for a worker that passes them to child processes, and therefore needs large arguments only as text."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from .request import Fields, to_json

# Below this size, decoding and encoding a job costs less than finding the text of its arguments.
LARGE_BYTES = 16 << 10

#: Returns the value that starts at a position, and the position after it.
Parser = Callable[[str, int], tuple[Any, int]]

_parse_at: Parser = json.JSONDecoder().raw_decode
_NAME = re.compile(r'[{,]"(\w+)":')
_CALL = re.compile(r'\{"function":"([^"\\]*)",')
#: What follows the members of an op, unless the arguments contain the same text.
_OP_END = '},"lease":'
_NEITHER_BRACE_NOR_QUOTE = bytes(set(range(256)) - set(b'{}"'))


class _Arguments(NamedTuple):
    #: At least the parts that supervising the job requires.
    value: Any
    encoded: bytes


class LargeGrant(dict[str, Any]):
    """A claimed job whose `args` may have only the function's name."""

    def __init__(self, fields: Fields) -> None:
        super().__init__(fields)
        self["op"]["args"], self._encoded_args = self["op"]["args"]

    def encoded_parts(self) -> list[bytes]:
        """Returns the parts of one line of JSON, with the current fields and the complete arguments."""
        op = to_json({name: value for name, value in self["op"].items() if name != "args"})
        others = to_json({name: value for name, value in self.items() if name != "op"})
        return [b'{"op":{"args":', self._encoded_args.replace(b"\n", b" "), b",%b,%b" % (op[1:], others[1:])]


def decode(body: bytes) -> Any:
    """Like `json.loads`, but a job with large arguments is a `LargeGrant`."""
    if len(body) >= LARGE_BYTES:
        with suppress(ValueError, LookupError):  # Only a node's own, compact form is expected.
            text = body.decode()
            response, end = _parse_object(text, 0, {"jobs": _parse_grants})
            if not text[end:].strip():
                return response
    return json.loads(body)


def _parse_object(text: str, at: int, parsers: Mapping[str, Parser]) -> tuple[Fields, int]:
    fields: Fields = {}
    while member := _NAME.match(text, at):
        fields[member[1]], at = parsers.get(member[1], _parse_at)(text, member.end())
    if not fields or text[at] != "}":
        raise ValueError
    return fields, at + 1


def _parse_grants(text: str, at: int) -> tuple[Any, int]:
    if not text.startswith("[{", at):
        return _parse_at(text, at)
    grants = []
    while text[at] != "]":
        grant, at = _parse_grant(text, at + 1)
        grants.append(grant)
    return grants, at + 1


def _parse_grant(text: str, at: int) -> tuple[Any, int]:
    if text.find(_OP_END, at, at + LARGE_BYTES) >= 0:
        return _parse_at(text, at)
    grant, end = _parse_object(text, at, {"op": _parse_op})
    return LargeGrant(grant) if "args" in grant.get("op", ()) else grant, end


def _parse_op(text: str, at: int) -> tuple[Any, int]:
    return _parse_object(text, at, {"args": _parse_arguments})


def _parse_arguments(text: str, at: int) -> tuple[_Arguments, int]:
    if call := _CALL.match(text, at):
        # The guess is either right, or inside the arguments, where an object is still open.
        end = max(text.rfind(',"attempts":', at, text.index(_OP_END, at)), at)
        encoded = text[at:end].encode()
        # The worker enforces a time limit that is stored inside a call.
        if encoded and b'"timeout_s"' not in encoded and _has_balanced_braces(encoded):
            return _Arguments({"function": call[1]}, encoded), end

    value, end = _parse_at(text, at)
    return _Arguments(value, text[at:end].encode()), end


def _has_balanced_braces(prefix: bytes) -> bool:
    """Returns whether a prefix of valid JSON closes every object that it opens. Braces in strings don't count."""
    if b"\\" in prefix:
        prefix = prefix.replace(b"\\\\", b"").replace(b'\\"', b"")
    # Removing two adjacent quotes moves no brace into or out of a string, and usually leaves nothing to split.
    parts = prefix.translate(None, _NEITHER_BRACE_NOR_QUOTE).replace(b'""', b"").split(b'"')
    braces = b"".join(parts[::2])
    return braces.count(b"{") == braces.count(b"}")
