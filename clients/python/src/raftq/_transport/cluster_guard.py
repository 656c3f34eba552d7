"""Keeps a client with one cluster.

An address that the cluster advertises can lead elsewhere from the client's machine, for example behind a tunnel. A request to a
learned address therefore names its cluster, and the nodes of any other cluster reject the request before they act.
"""

from __future__ import annotations

from collections.abc import Collection
from http import HTTPStatus

from .._wire.http11 import Response, ResponseHead

#: What a node without a cluster sends in place of the cluster's ID.
NO_CLUSTER = "none"
OTHER_CLUSTER = "the node does not belong to this client's cluster"


class ClusterGuard:
    """Only a configured address can introduce a new cluster ID, as it does after a restore."""

    def __init__(self, configured: Collection[str], *, trusts_members: bool) -> None:
        self._configured = configured
        self._trusts_members = trusts_members
        self.cluster: str | None = None

    def expected_at(self, node: str) -> str | None:
        """Returns the cluster to which a request for `node` must be restricted, if any."""
        return None if self._trusts_members or node in self._configured else self.cluster

    def accepts(self, response: Response | ResponseHead, expected: str | None) -> bool:
        """Returns whether the response is from the expected cluster. Without an expectation, adopts the response's cluster."""
        cluster = response.headers.get("raftq-index", "").rpartition(".")[0]
        if expected is not None:
            return cluster in (expected, "")

        # A node that a recovery has left behind still responds, but only with errors.
        may_introduce = self.cluster is None or response.status < HTTPStatus.INTERNAL_SERVER_ERROR
        if may_introduce and cluster not in (NO_CLUSTER, ""):
            self.cluster = cluster
        return True


def restriction(cluster: str | None) -> str:
    """Returns the header line that restricts a request to `cluster`. Nodes of every version honor it."""
    return f"raftq-min-index: {cluster}.0\r\n" if cluster else ""
