"""Gives a worker useful default logging without overriding or duplicating the application's configuration."""

from __future__ import annotations

import logging

FORMAT = "%(asctime)s %(levelname)s %(message)s"


def install_fallback_handler() -> None:
    """Prints the records that no other handler receives.

    A handler on the root logger would turn the application's `basicConfig` call into a no-op, and would duplicate the records
    of loggers that have their own handlers. The handler of last resort does neither.
    """
    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter(FORMAT))
    logging.lastResort = handler


def set_default_levels() -> None:
    """Enables INFO records wherever the application has configured nothing. Call this function after importing user code."""
    root, own = logging.getLogger(), logging.getLogger("raftq")
    if root.handlers or root.level != logging.WARNING:
        return
    loggers = [logger for logger in root.manager.loggerDict.copy().values() if isinstance(logger, logging.Logger)]
    if all(isinstance(handler, logging.NullHandler) for logger in loggers for handler in logger.handlers):
        root.setLevel(logging.INFO)
    elif own.level == logging.NOTSET and not own.handlers:
        own.setLevel(logging.INFO)
