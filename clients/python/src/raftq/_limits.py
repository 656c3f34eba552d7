"""Foresees the cluster's most common rejections, while the application can still react to them.

These checks never reject what the cluster would accept. docs/reference/limits.md has the limits.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from ._wire.request import to_json
from .errors import Invalid, TooLarge

JOB_BYTES_MAX = 1 << 20
JOB_TOTAL_BYTES_MAX = 2 << 20
QUEUE_NAME = re.compile(r"(?!-)[A-Za-z0-9+/;.$_()-]{1,200}")
QUEUE_RULE = "expected up to 200 letters, digits and characters of +/;.$_()-, with no hyphen at the start"


def is_valid_queue(name: object) -> bool:
    return isinstance(name, str) and QUEUE_NAME.fullmatch(name) is not None


def check_spec(spec: Mapping[str, Any]) -> None:
    """Raises `TypeError` or `ValueError` if the spec can't be encoded, and otherwise the error that the cluster would return."""
    fields = dict(spec)
    size = len(to_json(fields.pop("args", None)))
    to_json(fields)  # Raises if another field can't be encoded.
    if size > JOB_BYTES_MAX:
        hint = "store the data elsewhere, and pass its ID"
        raise TooLarge(f"cannot submit the job: its arguments have {size} bytes, and may have {JOB_BYTES_MAX}; {hint}")

    queue = fields.get("queue")
    if queue is not None and not is_valid_queue(queue):
        raise Invalid(f"invalid queue name {queue!r}: {QUEUE_RULE}", {"field": "queue"})


def check_result(result: object, args: object) -> None:
    """Raises `ValueError` unless the job with these arguments can store the result."""
    size = len(to_json(result))
    available = JOB_TOTAL_BYTES_MAX - len(to_json(args))
    if size > available:
        raise ValueError(f"it has {size} bytes, and may have {available}")
