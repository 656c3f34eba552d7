"""Warns about calls that succeed, but might not do what they appear to do. Each warning is logged once per function."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .._endpoints import warn_once


def check_derived_key(call: Mapping[str, Any], tenant: object) -> None:
    """A derived key ignores the tenant. Including it would separate a call from the jobs that earlier releases submitted."""
    if tenant is not None and not _contains([call["args"], call["kwargs"]], str(tenant)):
        warn_once(
            f"tenants share the jobs of {call['function']}, because its unique key depends only on the arguments; "
            "pass the tenant as an argument"
        )


def _contains(data: Any, name: str) -> bool:
    """Searches JSON data. A tenant's name is often a customer's numeric ID."""
    if isinstance(data, dict):
        return any(_contains(value, name) for value in data.values())
    if isinstance(data, (list, tuple)):
        return any(_contains(item, name) for item in data)
    return str(data) == name
