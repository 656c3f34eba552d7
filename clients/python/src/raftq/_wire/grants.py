"""Decodes a response with claimed jobs, and keeps the text of the large ones, which a worker passes to a child process."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from typing import Any

from .request import Fields, to_json

# Below this size, encoding a job again costs less than finding its text.
LARGE_BYTES = 16 << 10

_parse_at = json.JSONDecoder().raw_decode
_NAME = re.compile(r'[{,]"(\w+)":')


class LargeGrant(dict[str, Any]):
    """A claimed job that remembers its JSON. Of its op, only `attempts` can change."""

    def __init__(self, fields: Fields, text: str) -> None:
        super().__init__(fields)
        self._text = text
        self._attempts = fields["op"]["attempts"]

    def encoded(self) -> bytes:
        """Returns JSON that decodes to the current fields, because the last member with a name replaces the others."""
        if self["op"]["attempts"] != self._attempts:
            return to_json(self)
        others = to_json({name: value for name, value in self.items() if name != "op"})
        return b"%b,%b" % (self._text[:-1].encode(), others[1:])


def decode(body: bytes) -> Any:
    """Like `json.loads`, but a large job is a `LargeGrant`."""
    if len(body) >= LARGE_BYTES:
        with suppress(ValueError, LookupError, TypeError):  # Only a node's own, compact form is expected.
            return _decode_compact(body.decode())
    return json.loads(body)


def _decode_compact(text: str) -> Fields:
    response: Fields = {}
    at = 0
    while member := _NAME.match(text, at):
        parse = _parse_jobs_at if member[1] == "jobs" and text.startswith("[{", member.end()) else _parse_at
        response[member[1]], at = parse(text, member.end())
    if text[at:].rstrip() != "}":
        raise ValueError
    return response


def _parse_jobs_at(text: str, at: int) -> tuple[list[Fields], int]:
    jobs: list[Fields] = []
    while text[at] != "]":
        job, end = _parse_at(text, at + 1)
        is_large = end - at >= LARGE_BYTES and "op" in job and job["job"].get("steps") is None
        jobs.append(LargeGrant(job, text[at + 1 : end]) if is_large else job)
        at = end
    return jobs, at + 1
