"""Decides how a call goes on after each attempt, without any input or output of its own.

call ──► choose a node ──► send ──┬── an answer ────────────► done
           ▲  (the last that      ├── 307, leader named ──┐
           │   led or answered)   ├── connection refused ─┤ nothing happened
           │                      ├── 503, 429 busy ──────┤ nothing happened
           │                      ├── 504, or no answer ──┤ a write may have happened: the same key again
           └───── pause, longer each time ◄───────────────┘   until the call's deadline
"""

from __future__ import annotations

import itertools
import json
import random
import uuid
from typing import Any, Generic, TypeVar

from .. import errors
from .clock import now
from .http11 import Response, encode, header_value
from .nodes import NodeSelector, authority
from .request import Request

T = TypeVar("T")

# The first attempt at one node. The time doubles with each, so a frozen leader costs little and a slow answer still comes.
ATTEMPT_S = 1.5
# A node gives up first, so that its own word arrives.
GRACE_S = 0.1
# How long a client that has never reached any node goes on while all of them refuse the connection.
CONNECT_WINDOW_S = 1.2
PAUSE_FIRST_S = 0.015
PAUSE_MAX_S = 0.4
# So many redirects are followed at once. Two nodes that name each other must not make a busy loop.
REDIRECTS_MAX = 3
# The most that a node takes for `raftq-timeout-ms`.
TIMEOUT_MS_MAX = 120_000
# What a load balancer says if it has lost a node's answer.
GATEWAY = (502, 503, 504)
# These refusals are the log's answer, which a repeat under the same key gets again. A node gives the others before the log is
# asked, such as for a full disk or a token that was changed meanwhile.
STORED_ERRORS = (
    errors.Conflict,
    errors.StaleLease,
    errors.NotClaimed,
    errors.Claimed,
    errors.NotCancelable,
    errors.Canceling,
    errors.Finished,
    errors.NotFinal,
    errors.Aborted,
    errors.QueueFull,
    errors.Drained,
)


class TransportFailure(Exception):
    """An attempt that brought no answer."""

    def __init__(self, cause: str, *, sent: bool, idle: bool = False) -> None:
        super().__init__(cause)
        #: Whether the node may have got the request.
        self.sent = sent
        #: The connection had been idle, so the node has probably closed it before. That says nothing about the node.
        self.idle = idle


class IdempotencyKeys:
    """Idempotency keys for one request at a time.

    The cluster remembers the last 1 024 numbers of a name. So whatever may be under way at the same time has a name of its
    own: a claim that waits would otherwise be overtaken by a thousand others.
    """

    def __init__(self) -> None:
        self._name = uuid.uuid4().hex
        self._numbers = itertools.count()

    def next(self) -> str:
        return f"{self._name}/{next(self._numbers)}"


class RetryState(Generic[T]):
    """The state of one call over all its attempts."""

    def __init__(self, call: Request[T], nodes: NodeSelector, keys: IdempotencyKeys, user: str | None, timeout: float) -> None:
        self._call = call
        self._nodes = nodes
        self._key = keys.next() if call.is_write else None
        self._headers = f"idempotency-key: {self._key}\r\n" if self._key else ""
        self._headers += call.headers + nodes.credentials.headers
        if user:
            self._headers += f"raftq-user: {header_value(user)}\r\n"
        if call.local:
            self._headers += "raftq-consistency: local\r\n"
        self._started = now()
        self._deadline = self._started + timeout
        self._failures = 0
        self._redirects = 0
        self._maybe_applied = False
        # How many nodes have returned an error that another node might not return.
        self._node_errors = 0
        self._last: Exception | None = None
        self._leaderless: errors.ApiError | None = None
        self._redirected_to: str | None = None
        # The leader is out of reach, perhaps behind a load balancer. So the node has to pass the request on.
        self._forwards = False
        self.node = nodes.current

    def request(self) -> tuple[bytes, float]:
        """The bytes for the next attempt at `node`, and how long to wait for the answer to them."""
        self.node = self._nodes.current
        left = max(self._deadline - now(), 0.001)
        seconds = min(ATTEMPT_S * 2 ** min(self._failures, 6), left, TIMEOUT_MS_MAX / 1000)
        common = self._headers
        if self._forwards:
            common = common.replace("raftq-forward: 0\r\n", "") + "raftq-forward: 1\r\n"
        headers = f"{common}raftq-timeout-ms: {max(int(seconds * 1000), 1)}\r\n"
        data = encode(self._call.method, self._call.path, self.node, headers, self._call.body)
        return data, seconds + self._call.wait + GRACE_S

    def on_response(self, response: Response) -> float | None:
        """`None` if that is the answer to the call; else how long to pause before the next attempt.

        Raises the refusal if it is final.
        """
        self._nodes.reached = True
        self._nodes.credentials.warn_of_expiry(response.headers)
        if 200 <= response.status < 300:
            return None
        try:
            error = _parse_error(response)
        except errors.BadAnswer as bad:
            if self._call.is_write and response.status in GATEWAY:
                return self.on_failure(TransportFailure(str(bad), sent=True))
            raise (self._unknown(bad) if self._maybe_applied else bad) from None
        leader = _parse_leader(response, error)
        if leader and leader != self.node:
            self._redirected_to = leader
            self._forwards = self._nodes.is_unreachable(leader)
            if not self._forwards:
                self._nodes.prefer(leader)
            self._last = error
            self._redirects += 1
            return self._pause() if self._redirects > REDIRECTS_MAX else self._within_deadline(0)
        if self._should_try_another_node(error):
            self._nodes.avoid(self.node)
            return self._within_deadline(0)
        if not self._is_transient(error):
            raise self._unknown(error) if self._maybe_applied and not self._is_stored_error(error) else error
        if isinstance(error, (errors.OutcomeUnknown, errors.Internal)):
            self._maybe_applied |= self._call.is_write
        if isinstance(error, errors.NoLeader):
            self._leaderless = error
        return self._failed(error)

    def on_failure(self, failure: TransportFailure) -> float:
        """How long to pause after an attempt without an answer."""
        self._maybe_applied |= failure.sent and self._call.is_write
        if not failure.sent and self.node == self._redirected_to:
            self._nodes.unreachable_leader = (self.node, now())
        return self._within_deadline(0) if failure.idle else self._failed(failure)

    def result(self, response: Response) -> T:
        """What the caller gets."""
        try:
            value: T = self._call.read(response if self._call.is_raw else json.loads(response.body))
        except (ValueError, LookupError, TypeError) as error:
            raise errors.BadAnswer(f"{self.node} gave an answer that can't be read: {error!r}") from error
        return value

    def _is_transient(self, error: errors.ApiError) -> bool:
        if isinstance(error, errors.Busy) and error.message.startswith("there are "):
            return False  # The cluster has as many limit groups or queues as it takes, until somebody removes some.
        passing = (errors.NoLeader, errors.NotLeader, errors.Busy, errors.Timeout, errors.OutcomeUnknown)
        # A node that has failed may have done a write before. Only an answer to the same key tells.
        return isinstance(error, passing) or (self._call.is_write and isinstance(error, errors.Internal))

    def _should_try_another_node(self, error: errors.ApiError) -> bool:
        """Whether to try another node: this node's clock may have expired the token, or its disk may have failed a read."""
        is_failed_read = not self._call.is_write and isinstance(error, errors.Internal)
        if error.details.get("reason") != "expired" and not is_failed_read:
            return False
        self._node_errors += 1
        return self._node_errors < len(self._nodes)

    def _is_stored_error(self, error: errors.ApiError) -> bool:
        # Without details it is the path that the node does not know. Calls about the members have no key in the log.
        known = isinstance(error, STORED_ERRORS) or (isinstance(error, errors.NotFound) and bool(error.details))
        return known and not self._call.path.startswith("/v1/cluster")

    def _unknown(self, cause: Exception) -> errors.OutcomeUnknown:
        return errors.OutcomeUnknown(f"nobody knows whether it was done: {cause}", {"key": self._key})

    def _failed(self, why: Exception) -> float:
        self._last = why
        self._failures += 1
        self._redirects = 0
        self._forwards = False
        self._nodes.avoid(self.node)
        hopeless = (
            not self._nodes.reached
            and not self._maybe_applied
            and self._failures >= len(self._nodes)
            and now() - self._started >= CONNECT_WINDOW_S
        )
        if hopeless:
            raise self._final_error()
        return self._pause()

    def _pause(self) -> float:
        longest = min(PAUSE_FIRST_S * 2 ** min(max(self._failures - 1, 0), 10), PAUSE_MAX_S)
        return self._within_deadline(longest * random.uniform(0.5, 1))

    def _within_deadline(self, pause: float) -> float:
        if now() + pause >= self._deadline:
            raise self._final_error()
        return pause

    def _final_error(self) -> Exception:
        """What is known at the deadline."""
        if self._maybe_applied:
            return self._unknown(self._last or errors.Timeout("no time was left for it"))
        cause = str(self._last)
        if isinstance(self._last, errors.Busy):
            return self._last
        if self._leaderless:
            return self._leaderless
        if isinstance(self._last, errors.Timeout) or (isinstance(self._last, TransportFailure) and self._last.sent):
            return errors.Timeout(f"no answer in time: {cause}")
        return errors.Unreachable(f"no node answers ({self._nodes.named}): {cause}")


def _parse_error(response: Response) -> errors.ApiError:
    try:
        body: Any = json.loads(response.body)
        return errors.ApiError.of(body["error"])
    except (ValueError, LookupError, TypeError):
        raise errors.BadAnswer(f"status {response.status} without an error that raftq would give") from None


def _parse_leader(response: Response, error: errors.ApiError) -> str | None:
    """The node that leads, by a redirect or by the details of a refusal."""
    if response.status != 307 and not isinstance(error, errors.NoLeader):
        return None
    leader = error.details.get("leader")
    named = response.headers.get("location") or (leader.get("api") if isinstance(leader, dict) else None)
    try:
        return authority(named) if named else None
    except ValueError:
        return None
