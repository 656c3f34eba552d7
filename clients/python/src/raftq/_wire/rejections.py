"""Recognizes the errors with which older nodes and clusters reject a feature.

A node of an earlier release rejects a field that it doesn't know as `invalid`. A current node rejects a new feature as `busy`
while the cluster still has an older member. This is the only module that interprets the text of a server message.
"""

from __future__ import annotations

from ..errors import ApiError, Busy, Invalid


def requires_upgrade(error: ApiError) -> bool:
    """Returns whether the cluster's feature level is too low for a request. An overloaded node returns the same error code."""
    return isinstance(error, Busy) and ("once all members" in error.message or "no longer pinned" in error.message)


def rejects_policy(error: ApiError) -> bool:
    """Returns whether a submission might have been rejected because the cluster has no conflict policies."""
    return requires_upgrade(error) or rejects_field(error, "on_conflict")


def rejects_field(error: ApiError, name: str) -> bool:
    return isinstance(error, Invalid) and error.details.get("field") == name
