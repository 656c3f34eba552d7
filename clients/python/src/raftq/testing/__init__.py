"""Fixtures for an application's tests: a real `Node`, `check_replays`, and the inline mode behind `Client.testing`."""

from .node import Node
from .replays import check_replays

__all__ = ["Node", "check_replays"]
