"""Decides how a request proceeds after each attempt. This module performs no I/O, so both clients can use it.

request ──► select a node ──► send ──┬── response ────────────► done
              ▲                      ├── 307 to the leader ───┐
              │                      ├── connection failure ──┤ not applied
              │                      ├── 503, 429 busy ───────┤ not applied
              │                      ├── a proxy's 404 ───────┤ not applied, and final once every address has given one
              │                      ├── 504, no response ────┤ possibly applied, so the key is reused
              └──────── exponential backoff ◄─────────────────┘ until the deadline
"""

from __future__ import annotations

import itertools
import json
import random
import uuid
from collections import Counter
from typing import Generic, TypeVar

from .. import errors
from .._wire.http11 import Response, encode, header_value
from .._wire.request import Request
from .addresses import ConnectTimeout
from .advice import with_advice
from .clock import now
from .cluster_guard import restriction
from .nodes import NodeSelector, authority
from .resolver import SlowLookup
from .tls import SlowHandshake

T = TypeVar("T")

# The timeout of the first attempt. Doubling it on each failure detects a frozen leader quickly, yet tolerates a slow leader.
ATTEMPT_S = 1.5
# Extra time that lets the node's own timeout response arrive before the client gives up.
GRACE_S = 0.1
# How long a client that has never reached a node keeps retrying refused connections.
CONNECT_WINDOW_S = 1.2
PAUSE_FIRST_S = 0.015
PAUSE_MAX_S = 0.4
# The number of redirects to follow without backoff. This prevents a busy loop when two nodes redirect to each other.
REDIRECTS_MAX = 3
# The server's limit for `raftq-timeout-ms`.
TIMEOUT_MS_MAX = 120_000
# The statuses that a load balancer returns when it loses a node's response.
GATEWAY = (502, 503, 504)
# These errors come from the replicated log, so a retry with the same key returns them again and they settle the outcome. A node
# returns other errors, such as a full disk or a revoked token, before it checks the key.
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
    """An attempt that produced no response."""

    def __init__(self, cause: str, *, sent: bool, idle: bool = False) -> None:
        super().__init__(cause)
        #: Whether the node may have received the request.
        self.sent = sent
        #: Whether a reused idle connection failed. The node probably closed it earlier, so the node itself may be healthy.
        self.idle = idle


class ConnectFailure(TransportFailure):
    """An attempt that ended before the connection was established."""

    def __init__(self, node: str, error: OSError) -> None:
        super().__init__(f"{node}: {error}", sent=False)
        #: Whether the address is known not to serve this client. Silence says nothing about the cluster.
        self.is_refusal = not isinstance(error, (SlowLookup, ConnectTimeout, TimeoutError))


class SlowNode(TransportFailure):
    """An attempt on a node that accepted the connection, and then did not respond in time."""

    def __init__(self, node: str, *, sent: bool) -> None:
        super().__init__(f"{node} is slow: the node is not responding", sent=sent)


def connect_failure(node: str, error: OSError) -> TransportFailure:
    return SlowNode(node, sent=False) if isinstance(error, SlowHandshake) else ConnectFailure(node, error)


class ForeignResponse(TransportFailure):
    """A response from something other than a node, such as a proxy that has no route to the node."""

    def __init__(self, cause: str, status: int | None = None) -> None:
        # Only a redirect or a rejection shows that a proxy didn't pass the request on.
        super().__init__(cause, sent=status is not None and not 300 <= status < 500)


class IdempotencyKeys:
    """Generates idempotency keys for a sequence of requests.

    The cluster retains the last 1,024 numbers per name. Concurrent requests therefore need separate names, or the key of a long
    poll could fall out of that window.
    """

    def __init__(self) -> None:
        self._name = uuid.uuid4().hex
        self._numbers = itertools.count()

    def next(self) -> str:
        return f"{self._name}/{next(self._numbers)}"


class RetryState(Generic[T]):
    """The state of one request across all its attempts."""

    def __init__(self, call: Request[T], nodes: NodeSelector, keys: IdempotencyKeys, user: str | None, timeout: float) -> None:
        self._call = call
        self._nodes = nodes

        self._key = (call.key or keys.next()) if call.is_write else None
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
        self._maybe_applied = call.is_uncertain

        # How many nodes have returned an error that another node might not return.
        self._node_errors = 0
        self._foreign_responses: Counter[str] = Counter()
        self._tried: set[str] = set()
        #: Whether every connection attempt was refused. Otherwise the call uses its whole timeout.
        self._is_refused = True

        self._slow_node: SlowNode | None = None
        self._last: Exception | None = None
        #: The last transient error response, which explains a failure better than a later connection error.
        self._last_rejection: errors.ApiError | None = None
        self._redirected_to: str | None = None
        # Whether the node should forward the request because the leader is unreachable, for example behind a load balancer.
        self._forwards = False
        self._expected_cluster: str | None = None

        self._result: T
        self.node = nodes.current

    def request(self) -> tuple[bytes, float]:
        """Returns the bytes to send to `node` for the next attempt, and the response timeout."""
        self.node = self._nodes.current
        remaining_s = max(self._deadline - now(), 0.001)
        seconds = min(ATTEMPT_S * 2 ** min(self._failures, 6), remaining_s, TIMEOUT_MS_MAX / 1000)

        self._expected_cluster = self._nodes.guard.expected_at(self.node)
        common = self._headers + restriction(self._expected_cluster)
        if self._forwards:
            common = common.replace("raftq-forward: 0\r\n", "") + "raftq-forward: 1\r\n"
        headers = f"{common}raftq-timeout-ms: {max(int(seconds * 1000), 1)}\r\n"

        data = encode(self._call.method, self._call.path, self.node, headers, self._call.body)
        return data, seconds + self._call.wait + GRACE_S

    def on_response(self, response: Response) -> float | None:
        """Returns `None` if the response is a success, or the delay before the next attempt. Raises permanent errors.

        Raises `TransportFailure` if the response is not from a node. Pass that error to `on_failure`.
        """
        self._check_cluster(response)
        self._nodes.credentials.warn_of_expiry(response.headers)
        if 200 <= response.status < 300:
            self._result = self._decode(response)
            self._on_node_response(response)
            self._on_contact()
            return None

        try:
            error = with_advice(_parse_error(response), self._nodes)
        except errors.BadAnswer as bad:
            raise self._proxy_error(response.status, bad) from None

        self._on_node_response(response)
        self._foreign_responses.pop(self.node, None)

        leader = _parse_leader(response, error)
        if leader and leader != self.node:
            return self._follow_redirect(leader, error)

        if self._should_try_another_node(error):
            self._nodes.avoid(self.node)
            return self._within_deadline(0)

        # A response with job results is the verdict on the jobs. In particular, `busy` then means a cluster limit.
        is_verdict = _has_results(response) and isinstance(error, (errors.Busy, errors.Invalid, errors.TooLarge))
        if is_verdict or not self._is_transient(error):
            self._on_contact()
            is_settled = is_verdict or not self._maybe_applied or self._is_stored_error(error)
            raise error if is_settled else self._unknown(error)

        if isinstance(error, (errors.OutcomeUnknown, errors.Internal)):
            self._maybe_applied |= self._call.is_write
        if isinstance(error, (errors.NoLeader, errors.Busy, errors.Timeout)):
            self._last_rejection = error
        return self._failed(error)

    def _follow_redirect(self, leader: str, error: errors.ApiError) -> float:
        """Returns the delay before the next attempt."""
        self._redirected_to = leader
        self._forwards = self._nodes.is_unreachable(leader)
        if not self._forwards:
            self._nodes.prefer(leader)

        self._last = error
        self._redirects += 1
        if self._redirects <= REDIRECTS_MAX:
            return self._within_deadline(0)

        # Nodes that disagree about the leader can redirect to each other indefinitely.
        self._on_no_contact(error)
        return self._pause()

    def on_failure(self, failure: TransportFailure) -> float:
        """Returns the delay before the next attempt, after an attempt that produced no response from a node."""
        self._maybe_applied |= failure.sent and self._call.is_write
        self._is_refused &= isinstance(failure, ConnectFailure) and failure.is_refusal
        self._tried.add(self.node)
        if isinstance(failure, SlowNode):
            self._slow_node = failure
        if self.node == self._redirected_to and (not failure.sent or isinstance(failure, ForeignResponse)):
            self._nodes.unreachable_leader = (self.node, now())

        if isinstance(failure, ForeignResponse):
            return self._on_foreign_response(failure)
        return self._within_deadline(0) if failure.idle else self._failed(failure)

    def result(self) -> T:
        """Returns the caller's result, after `on_response` has reported a success."""
        return self._result

    def _check_cluster(self, response: Response) -> None:
        if problem := self._nodes.guard.check(response, self.node, self._expected_cluster):
            # Unless the node has rejected the request, its ID might have changed while it was acting.
            raise TransportFailure(f"{self.node}: {problem}", sent=not 400 <= response.status < 500)

    def _on_node_response(self, response: Response) -> None:
        self._nodes.reached = True
        self._nodes.learn(response.headers.get("raftq-members"))

    def _on_contact(self) -> None:
        for monitor in self._nodes.monitors:
            monitor.on_response()

    def _on_no_contact(self, cause: Exception) -> None:
        for monitor in self._nodes.monitors:
            monitor.on_failure(cause)

    def _decode(self, response: Response) -> T:
        if self._call.is_raw and response.headers.get("content-type", "").startswith("text/html"):
            raise ForeignResponse(f"{self.node} returned a web page; check the server address", response.status)
        try:
            value: T = self._call.read(response if self._call.is_raw else self._call.decode(response.body))
        except (ValueError, LookupError, TypeError) as error:
            raise ForeignResponse(f"cannot decode the response from {self.node}: {error!r}", response.status) from error
        return value

    def _proxy_error(self, status: int, cause: errors.BadAnswer) -> Exception:
        """Classifies an error status that came without a node's error body."""
        if status in GATEWAY:
            # The proxy shows that the address is right, so the client waits for the node to return.
            self._nodes.reached = True
            return TransportFailure(f"{self.node}: a proxy returned status {status}", sent=True)
        if status == 413:
            error = errors.TooLarge(f"the request is too large for the proxy at {self.node}; raise the proxy's body size limit")
            return self._unknown(error) if self._maybe_applied else error
        return ForeignResponse(f"{self.node}: {cause}", status)

    def _on_foreign_response(self, failure: ForeignResponse) -> float:
        self._foreign_responses[self.node] += 1
        self._on_no_contact(failure)
        if self._nodes.is_exhausted(self._foreign_responses, self._tried):
            error = errors.BadAnswer(str(failure))
            raise (self._unknown(error) if self._maybe_applied else error) from failure.__cause__

        self._last = failure
        self._forwards = False
        self._nodes.avoid(self.node)
        return self._pause() if self._foreign_responses[self.node] > 1 else self._within_deadline(0)

    def _is_transient(self, error: errors.ApiError) -> bool:
        transient = (errors.NoLeader, errors.NotLeader, errors.Busy, errors.Timeout, errors.OutcomeUnknown)
        # A node may have applied a write before failing. Only a retry with the same key reveals the outcome.
        return isinstance(error, transient) or (self._call.is_write and isinstance(error, errors.Internal))

    def _should_try_another_node(self, error: errors.ApiError) -> bool:
        """Returns whether to try another node, because this node's clock may have expired the token or its disk failed a read."""
        is_failed_read = not self._call.is_write and isinstance(error, errors.Internal)
        if error.details.get("reason") != "expired" and not is_failed_read:
            return False
        self._node_errors += 1
        return self._node_errors < len(self._nodes)

    def _is_stored_error(self, error: errors.ApiError) -> bool:
        # A `not_found` without details means an unknown route. Membership requests don't store idempotency keys in the log.
        is_stored_class = isinstance(error, STORED_ERRORS) or (isinstance(error, errors.NotFound) and bool(error.details))
        return is_stored_class and not self._call.path.startswith("/v1/cluster")

    def _unknown(self, cause: Exception) -> errors.OutcomeUnknown:
        return errors.OutcomeUnknown(f"the request might or might not have been applied: {cause}", {"key": self._key})

    def _failed(self, cause: Exception) -> float:
        self._on_no_contact(cause)
        self._last = cause
        self._failures += 1
        self._redirects = 0
        self._forwards = False
        self._nodes.avoid(self.node)

        should_give_up = (
            not self._nodes.reached
            and not self._maybe_applied
            and self._is_refused
            and self._failures >= self._nodes.address_count
            and now() - self._started >= CONNECT_WINDOW_S
        )
        if should_give_up:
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
        """Returns the error that best describes the outcome at the deadline."""
        if self._maybe_applied:
            return self._unknown(self._slow_node or self._last or errors.Timeout("the timeout expired"))
        cause = str(self._last)
        if self._last_rejection is not None:
            return self._last_rejection
        if self._slow_node is not None:
            return errors.Timeout(f"the request timed out: {self._slow_node}")
        if isinstance(self._last, TransportFailure) and self._last.sent:
            return errors.Timeout(f"the request timed out: {cause}")
        return errors.Unreachable(f"cannot reach any node ({self._nodes.named}): {cause}")


def _parse_error(response: Response) -> errors.ApiError:
    error = response.error
    if error is None:
        raise errors.BadAnswer(f"status {response.status} without a raftq error body; check the server address")
    return error


def _has_results(response: Response) -> bool:
    return "results" in json.loads(response.body)


def _parse_leader(response: Response, error: errors.ApiError) -> str | None:
    """Returns the leader's address from a redirect or from the error details."""
    if response.status != 307 and not isinstance(error, errors.NoLeader):
        return None
    leader = error.details.get("leader")
    named = response.headers.get("location") or (leader.get("api") if isinstance(leader, dict) else None)
    try:
        return authority(named) if named else None
    except ValueError:
        return None
