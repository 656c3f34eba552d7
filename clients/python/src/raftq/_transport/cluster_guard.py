"""Keeps a client with one cluster.

An address that the cluster advertises can lead elsewhere from the client's machine, for example behind a tunnel. A request to a
learned address therefore names its cluster, and the nodes of any other cluster reject the request before they act. After a
restore, the old nodes can come back at a configured address, so a client that has left a cluster restricts every request.
"""

from __future__ import annotations

from collections.abc import Collection
from http import HTTPStatus

from .._wire.http11 import Response, ResponseHead

#: What a node without a cluster sends in place of the cluster's ID.
NO_CLUSTER = "none"
OTHER_CLUSTER = "the node does not belong to this client's cluster"
FORMER_CLUSTER = "the node belongs to a cluster that this client has left; restart the client to return"


class ClusterGuard:
    """Only a configured address can introduce a new cluster ID, as it does after a restore."""

    def __init__(self, configured: Collection[str], *, trusts_members: bool) -> None:
        self._configured = configured
        self._trusts_members = trusts_members
        self.cluster: str | None = None
        #: The clusters that this client has left, and to which it never returns.
        self.former: frozenset[str] = frozenset()

    def expected_at(self, node: str) -> str | None:
        """Returns the cluster to which a request for `node` must be restricted, if any."""
        return None if self._is_configured(node) and not self.former else self.cluster

    def check(self, response: Response | ResponseHead, node: str, expected: str | None) -> str | None:
        """Adopts a new cluster at a configured address. Returns why the response must be ignored, if it must."""
        cluster = response.headers.get("raftq-index", "").rpartition(".")[0]
        if cluster in self.former:
            return FORMER_CLUSTER

        # A node that a recovery has left behind still responds, but only with errors.
        is_serving = response.status < HTTPStatus.INTERNAL_SERVER_ERROR
        if self.cluster is None or (is_serving and self._is_configured(node)):
            self.adopt(cluster)
        return None if expected is None or cluster in (expected, "") else OTHER_CLUSTER

    def adopt(self, cluster: str | None) -> None:
        """Moves to a cluster, unless this client has left it."""
        previous = self.cluster
        if not cluster or cluster in (previous, NO_CLUSTER) or cluster in self.former:
            return

        self.cluster = cluster
        # There is no lock, which a fork could copy while it is held. Concurrent calls both add the same cluster.
        if previous is not None:
            self.former |= {previous}

    def _is_configured(self, node: str) -> bool:
        return self._trusts_members or node in self._configured


def restriction(cluster: str | None) -> str:
    """Returns the header line that restricts a request to `cluster`. Nodes of every version honor it."""
    return f"raftq-min-index: {cluster}.0\r\n" if cluster else ""
