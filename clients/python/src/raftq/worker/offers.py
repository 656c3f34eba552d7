"""Sends a worker's claims for its free slots, and ends a waiting claim that no longer applies.

A waiting claim is an offer. Closing its connection could discard a grant that is already on its way, so the worker withdraws the
offer and reads the response.
"""

from __future__ import annotations

import logging
import math
import threading
from collections.abc import Mapping
from contextlib import closing
from typing import TYPE_CHECKING, Any

from .. import _endpoints as endpoints
from .._transport.session import SessionClosed
from .._wire.request import Decode
from ..errors import Error
from .resources import Offer

if TYPE_CHECKING:
    from ._client import WorkerClient

log = logging.getLogger("raftq")

# The long-poll duration: short enough to detect a frozen leader quickly, and long enough to add negligible load.
WAIT_MS = 10_000
# A withdrawal can overtake its claim, so it is repeated until the claim returns.
WITHDRAW_INTERVAL_S = 0.25
WITHDRAW_TIMEOUT_S = 2.0


class _OpenClaim:
    """A claim whose response has not arrived."""

    def __init__(self, request: Mapping[str, Any], resources: Offer) -> None:
        self.resources = resources
        self.waits = bool(request.get("wait_ms"))
        #: Acquired, and never released, by the first caller that withdraws the claim.
        self.withdrawal = threading.Lock()
        self.returned = threading.Event()


class OfferSender:
    """Sends one claim at a time. Any thread can withdraw that claim."""

    def __init__(self, client: WorkerClient, worker: str, decode: Decode) -> None:
        self._client = client
        self._worker = worker
        self._decode = decode
        self.session = client.session()
        self._open: _OpenClaim | None = None
        self._is_stopped = False

    def send(self, request: Mapping[str, Any], resources: Offer) -> endpoints.Grants:
        """Sends a claim, and returns its response. Raises `SessionClosed` after `stop`."""
        claim = self._open = _OpenClaim(request, resources)
        try:
            # These checks follow the assignment, so that a concurrent change is seen either here or by its own thread.
            if self._is_stopped:
                raise SessionClosed
            self.withdraw_if_outdated()
            return self.session.call(endpoints.claim({**request, **resources.fields}, self._decode), math.inf)
        finally:
            self._open = None
            claim.returned.set()

    def withdraw(self) -> None:
        """Makes the waiting claim return as soon as possible."""
        self._withdraw(self._open)

    def withdraw_if_outdated(self) -> None:
        """Withdraws the waiting claim if more resources are free than it offers."""
        claim = self._open
        if claim is not None and claim.resources.is_outdated:
            self._withdraw(claim)

    def stop(self) -> None:
        """Ends the waiting claim, and prevents further claims."""
        self._is_stopped = True
        claim = self._open
        if claim is None:
            self.session.close()
        else:
            self._withdraw(claim)

    def _withdraw(self, claim: _OpenClaim | None) -> None:
        if claim is not None and claim.waits and claim.withdrawal.acquire(blocking=False):
            threading.Thread(target=self._withdraw_until_returned, args=(claim,), name="raftq withdrawal", daemon=True).start()

    def _withdraw_until_returned(self, claim: _OpenClaim) -> None:
        with closing(self._client.session()) as session:
            while not claim.returned.is_set():
                try:
                    session.call(endpoints.withdraw_offers(self._worker), WITHDRAW_TIMEOUT_S)
                except Error as error:
                    log.info("cannot withdraw the waiting claim, retrying: %s", error)
                claim.returned.wait(WITHDRAW_INTERVAL_S)
