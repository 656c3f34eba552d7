"""Fixtures for an application's tests: `Node`, which is a real node, and the inline mode behind `Client.testing`."""

from .node import Node

__all__ = ["IgnoredOptionWarning", "Node"]


class IgnoredOptionWarning(UserWarning):
    """A category that test suites name in their warning filters. Inline mode rejects an option instead of ignoring it."""
