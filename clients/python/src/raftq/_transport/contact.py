"""Reports a lasting loss of contact with the cluster, which a worker would otherwise retry in silence."""

from __future__ import annotations

import logging
import threading

log = logging.getLogger("raftq")

CONTACT_TIMEOUT_S = 30.0


class ContactMonitor:
    """An outage begins with a failed attempt, and ends with the next response from a cluster that has a leader."""

    def __init__(self, timeout: float) -> None:
        if not timeout > 0:
            raise ValueError(f"invalid contact timeout {timeout!r}: expected a positive number of seconds")
        self._timeout = timeout
        # A log handler can use the client.
        self._lock = threading.RLock()
        #: Exists for the duration of an outage. An attempt can hang for minutes, so the report doesn't wait for the next one.
        self._timer: threading.Timer | None = None
        self._cause = ""
        self._is_reported = False

    def on_failure(self, cause: Exception) -> None:
        with self._lock:
            self._cause = str(cause)
            if self._timer is None:
                self._timer = threading.Timer(min(self._timeout, threading.TIMEOUT_MAX), self._report)
                self._timer.name = "raftq contact"
                self._timer.daemon = True
                self._timer.start()

    def on_response(self) -> None:
        if self._timer is None:
            return
        with self._lock:
            self._end_outage()
            if self._is_reported:
                self._is_reported = False
                log.warning("the cluster is responding again", extra={"raftq_event": "contact_restored"})

    def close(self) -> None:
        with self._lock:
            self._end_outage()

    def _end_outage(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _report(self) -> None:
        with self._lock:
            if self._timer is threading.current_thread():
                self._is_reported = True
                message = "cannot reach a leader of the cluster for %g s, still retrying: %s"
                log.error(message, self._timeout, self._cause, extra={"raftq_event": "contact_lost"})
