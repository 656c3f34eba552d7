"""Formats exceptions and reasons within the server's size limits."""

from __future__ import annotations

import os
import traceback

from .outcomes import Fail

PACKAGE = os.path.dirname(os.path.dirname(__file__))

# The server's limits are in bytes, and a character can occupy four bytes.
ERROR_BYTES_MAX = 4 << 10
REASON_BYTES_MAX = 200
SUMMARY_BYTES_MAX = 1000
# A long message must leave room for its cause.
CAUSE_BYTES_MAX = 300
# The limit for each message in a traceback that is too long, so that a message can't displace the frames.
MESSAGE_BYTES_MAX = 1500
ELLIPSIS = "\n[... truncated ...]\n"


def format_traceback(error: BaseException) -> str:
    """Formats a traceback without this package's frames, or a short description if the exception can't be printed."""
    try:
        trace = traceback.TracebackException.from_exception(error)
        user_frames = [frame for frame in trace.stack if not frame.filename.startswith(PACKAGE)]
        trace.stack = traceback.StackSummary.from_list(user_frames)

        parts = list(trace.format())
        if sum(len(part.encode("utf-8", "replace")) for part in parts) > ERROR_BYTES_MAX:
            parts = [shorten(part, MESSAGE_BYTES_MAX) for part in parts]
        return "".join(parts)
    except Exception as cause:  # noqa: BLE001  The exception's `__str__` is user code.
        return f"{type(error).__name__}, which can't be printed: {type(cause).__name__}"


def summary_of(error: BaseException) -> str:
    """Describes an exception in one line: its type and message, or those of a group's members, and its root cause."""
    if isinstance(error, Fail) and error.summary is not None:
        return error.summary
    text = "; ".join(map(_describe, members_of(error)))
    root = _root_cause(error)
    if root is None or (_message(root) or type(root).__name__) in text:
        return head(text, SUMMARY_BYTES_MAX)
    cause = f" (caused by {head('; '.join(map(_describe, members_of(root))), CAUSE_BYTES_MAX)})"
    return head(text, SUMMARY_BYTES_MAX - len(cause.encode())) + cause


def members_of(error: BaseException) -> list[BaseException]:
    """Returns the exceptions in a group at any depth, or else the exception itself."""
    # Before Python 3.11, libraries have their own classes for groups.
    is_group = any(kind.__name__.endswith("ExceptionGroup") for kind in type(error).__mro__)
    members = getattr(error, "exceptions", ()) if is_group else ()
    return [leaf for member in members for leaf in members_of(member)] or [error]


def _describe(error: BaseException) -> str:
    # `Fail` only carries a reason, which takes the place of a type.
    if type(error) is Fail:
        return _message(error)
    return ": ".join(filter(None, [type(error).__name__, _message(error)]))


def _message(error: BaseException) -> str:
    try:
        text = head(str(error), 2 * SUMMARY_BYTES_MAX)
    except Exception:  # noqa: BLE001  The exception's `__str__` is user code.
        return ""
    return " ".join(filter(None, map(str.strip, text.splitlines())))


def _root_cause(error: BaseException) -> BaseException | None:
    """Follows the chain that a traceback prints, as far as it consists of errors instead of cancellations."""
    visited = {id(error)}
    root = None
    while True:
        cause = error.__cause__ if error.__suppress_context__ else error.__context__
        if not isinstance(cause, Exception) or id(cause) in visited:
            return root
        visited.add(id(cause))
        error = root = cause


def printable(reason: str) -> str:
    """Converts a failure reason to the short, single-line form that the server accepts."""
    line = "".join(character if character.isprintable() else " " for character in str(reason))
    return head(line, REASON_BYTES_MAX)


def shorten(text: str, size: int) -> str:
    """Limits `text` to `size` bytes of valid UTF-8, by removing the middle."""
    if len(text.encode("utf-8", "replace")) <= size:
        return head(text, size)
    available = size - len(ELLIPSIS)
    # The tail gets more space, because the innermost frames and the message come last.
    return head(text, available // 3) + ELLIPSIS + tail(text, available - available // 3)


def head(text: str, size: int) -> str:
    return text.encode("utf-8", "replace")[:size].decode("utf-8", "ignore")


def tail(text: str, size: int) -> str:
    return text.encode("utf-8", "replace")[-size:].decode("utf-8", "ignore")
