"""Gives a worker useful default logging without overriding or duplicating the application's configuration."""

from __future__ import annotations

import logging
import time

FORMAT = "%(asctime)s %(levelname)s %(message)s"


class _Formatter(logging.Formatter):
    """Produces `FORMAT` with less work than the base class, because a worker logs every job."""

    def __init__(self) -> None:
        super().__init__(FORMAT)
        self._second: int | None = None
        self._second_text = ""

    def usesTime(self) -> bool:  # noqa: N802
        return True

    def formatTime(self, record: logging.LogRecord, datefmt: str | None = None) -> str:  # noqa: N802
        second = int(record.created)
        if second != self._second:
            self._second_text = time.strftime(self.default_time_format, self.converter(second))
            self._second = second
        if self.default_msec_format:
            return self.default_msec_format % (self._second_text, record.msecs)
        return self._second_text

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802
        return f"{record.asctime} {record.levelname} {record.message}"


def default_handler() -> logging.Handler:
    """Returns a handler that prints records to standard error."""
    handler = logging.StreamHandler()
    handler.setFormatter(_Formatter())
    return handler


def install_fallback_handler() -> None:
    """Prints the records that no other handler receives.

    A handler on the root logger would turn the application's `basicConfig` call into a no-op, and would duplicate the records
    of loggers that have their own handlers. The handler of last resort does neither.
    """
    logging.lastResort = default_handler()


def set_default_levels() -> None:
    """Enables INFO records wherever the application has configured nothing. Call this function after importing user code."""
    root = logging.getLogger()
    package_logger = logging.getLogger("raftq")
    if root.handlers or root.level != logging.WARNING:
        return
    loggers = [logger for logger in root.manager.loggerDict.copy().values() if isinstance(logger, logging.Logger)]
    if all(isinstance(handler, logging.NullHandler) for logger in loggers for handler in logger.handlers):
        root.setLevel(logging.INFO)
    elif package_logger.level == logging.NOTSET and not package_logger.handlers:
        package_logger.setLevel(logging.INFO)
