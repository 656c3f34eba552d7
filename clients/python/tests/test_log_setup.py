"""A worker's default log format."""

from __future__ import annotations

import logging

from raftq.worker import log_setup


def test_default_handler_across_seconds_matches_the_standard_formatter() -> None:
    handler = log_setup.default_handler()
    standard = logging.Formatter(log_setup.FORMAT)

    for created in (1e9, 1e9 + 0.007, 1e9 + 0.999, 1e9 + 1, 1e9 + 0.5, 2e9):
        for exc_info in (None, (ValueError, ValueError("bad"), None)):
            record = logging.LogRecord("raftq", logging.INFO, __file__, 1, "job %s is at 100%%", (7,), exc_info)
            record.created = created
            record.msecs = created % 1 * 1000
            assert handler.format(record) == standard.format(record)
