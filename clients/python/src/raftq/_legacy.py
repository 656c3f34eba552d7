"""Derives what nodes below feature level 12 don't report about jobs and groups."""

from __future__ import annotations

from collections.abc import Generator, Mapping
from typing import Any

from . import _endpoints as endpoints
from ._wire.request import Request

#: The value of `suspended` for each beginning of a sentence in `held_by`.
SUSPENSIONS = {"buried;": "failed", "put aside": "on_hold", "buried until": "unschedulable"}
#: The state for each status that has only one, and whose name differs.
STATES = {
    **dict.fromkeys(("queued", "blocked"), "waiting"),
    **dict.fromkeys(("reserved", "canceling"), "running"),
    "success": "succeeded",
    "error": "failed",
}


def suspension(fields: Mapping[str, Any]) -> str | None:
    """Derives `suspended` for a buried job from the sentences in `held_by`."""
    sentences = fields.get("held_by") or ()
    return next((value for text in sentences for prefix, value in SUSPENSIONS.items() if text.startswith(prefix)), None)


def state(fields: Mapping[str, Any]) -> str:
    """Derives `state` for a job from a node that doesn't report it, or from test mode."""
    status: str = fields["status"]
    if status == "delayed":
        return "retrying" if fields.get("fail_reason") else "scheduled"
    if status == "buried":
        return "failed" if fields.get("suspended") == "failed" else "on_hold"
    return STATES.get(status, status)


def list_members(name: str) -> Generator[Request[Any], Any, tuple[list[dict[str, Any]], int]]:
    """Yields the requests that list a group's jobs, and returns those jobs in submission order with the group's total.

    A reused name also has the jobs of earlier batches, so the members are the newest jobs, up to the group's total. A replaced
    job is represented by its successor.
    """
    query = {"group": name, "archived": True, "order": "newest", "fields": "id,status,version,replaced_by,ops"}
    group = yield endpoints.group(name)

    # A job that is submitted between the count and the first page would displace the oldest member.
    while True:
        total = group["total"]
        rows, after = yield endpoints.page({**query, "limit": min(total, endpoints.PAGE)})
        group = yield endpoints.group(name)
        if group["total"] == total:
            break

    members = [row for row in rows if row.get("replaced_by") is None]
    while after is not None and len(members) < total:
        rows, after = yield endpoints.page({**query, "after": after})
        members += (row for row in rows if row.get("replaced_by") is None)
    return members[:total][::-1], total
