"""The converters for `datetime` and `time`, whose arithmetic depends on a time zone that `==` ignores."""

from __future__ import annotations

import re
from datetime import datetime, time, tzinfo
from typing import Any

from .base import Converter, Encoding, Mismatch

# Before Python 3.11, `fromisoformat` accepts only three or six fractional digits.
FRACTION = re.compile(r"\.(\d+)")


class DateTime(Converter):
    """With `names_zones`, appends a zone whose offset can change as RFC 9557 does: `2026-03-28T12:00:00+01:00[Europe/Berlin]`."""

    def __init__(self, *, names_zones: bool) -> None:
        self._names_zones = names_zones

    def encode(self, value: Any, encoding: Encoding) -> Any:
        if not isinstance(value, datetime):
            raise Mismatch.expected("datetime", value)
        text = value.isoformat()
        if self._names_zones and (name := _name_of(value.tzinfo)):
            text += f"[{name}]"

        if type(value) is not datetime and (rebuilt := self.decode(text)) != value:
            raise Mismatch.changed(value, rebuilt)
        encoding.needs_annotation = True
        return text

    def decode(self, data: Any) -> Any:
        if not isinstance(data, str) or ":" not in data:  # A date is not a time.
            raise Mismatch.expected("datetime", data)
        text, _, zone = data.partition("[")
        try:
            moment = datetime.fromisoformat(_iso(text))
            return _in_zone(moment, zone.removesuffix("]")) if zone else moment
        except (ValueError, OverflowError):
            raise Mismatch.expected("datetime", data) from None


class Time(Converter):
    """A time of day, which has no offset in a zone whose offset can change."""

    def encode(self, value: Any, encoding: Encoding) -> Any:
        if not isinstance(value, time):
            raise Mismatch.expected("time", value)
        if value.tzinfo is not None and value.utcoffset() is None:
            raise Mismatch(f"a time would lose the time zone {value.tzinfo}; send the zone's name separately")
        encoding.needs_annotation = True
        return value.isoformat()

    def decode(self, data: Any) -> Any:
        try:
            return time.fromisoformat(_iso(data))
        except (TypeError, ValueError):
            raise Mismatch.expected("time", data) from None


def _name_of(zone: tzinfo | None) -> str | None:
    """Returns the name of a `ZoneInfo` whose offset depends on the date."""
    return None if zone is None or zone.utcoffset(None) is not None else getattr(zone, "key", None)


def _in_zone(moment: datetime, name: str) -> datetime:
    from zoneinfo import ZoneInfo  # noqa: PLC0415  The import is slow, and most times are in UTC.

    try:
        zone = ZoneInfo(name)
    except (KeyError, OSError):
        raise Mismatch(f"this machine doesn't know the time zone {name}; install the package tzdata") from None

    # `astimezone` would move a time in the hour that the zone skips.
    for fold in (0, 1):
        local = moment.replace(tzinfo=zone, fold=fold)
        if local.utcoffset() == moment.utcoffset():
            return local
    if moment.tzinfo is None:
        raise ValueError
    return moment.astimezone(zone)  # The sender has other rules for the zone.


def _iso(text: str) -> str:
    """Rewrites the RFC 3339 times of other languages for all supported Python versions."""
    text = FRACTION.sub(lambda digits: "." + digits[1][:6].ljust(6, "0"), text)
    return text[:-1] + "+00:00" if text.endswith(("Z", "z")) else text
