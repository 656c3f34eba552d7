"""Fixtures for an application's tests: a real `Node`, `check_replays`, and the inline mode behind `Client.testing`."""

from .node import Node
from .replays import check_replays

__all__ = ["IgnoredOptionWarning", "Node", "check_replays"]


class IgnoredOptionWarning(UserWarning):
    """A category that test suites name in their warning filters. Inline mode rejects an option instead of ignoring it."""
