"""Records the settings of the in-memory cluster. The settings don't affect how jobs run."""

from __future__ import annotations

from .._wire.request import Fields
from ..errors import NotFound


class FakeSettings:
    """The schedules, limit groups, queues and workers that a test has configured."""

    def __init__(self) -> None:
        self._entries: dict[str, dict[str, Fields]] = {"schedules": {}, "limits": {}, "queues": {}, "workers": {}}

    def respond(self, method: str, route: str, rest: list[str], body: Fields) -> Fields | None:
        """Returns the response to a request, or `None` if the route is not a setting."""
        entries = self._entries.get(route)
        if entries is None:
            return None
        if not rest:
            # A list of queues would need job counts.
            return None if route == "queues" else {route: list(entries.values())}

        name, *action = rest
        if action:
            return self._worker_action(name, action[0]) if route == "workers" else None

        if method == "PUT":
            old_fields = {} if route == "schedules" else entries.get(name, {})
            entries[name] = {**old_fields, "id" if route == "workers" else "name": name, **body}
        if name not in entries:
            raise NotFound(f"there is no {route.removesuffix('s')} {name}")
        return entries.pop(name) if method == "DELETE" else entries[name]

    def _worker_action(self, name: str, action: str) -> Fields:
        workers = self._entries["workers"]
        if action == "evict":
            return {"id": name, "removed": workers.pop(name, None) is not None, "lost": []}
        workers.setdefault(name, {"id": name})["paused"] = action == "pause"
        return workers[name]
