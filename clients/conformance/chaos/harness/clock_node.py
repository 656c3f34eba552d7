"""A node that can skip time. The test clock needs a single new node, so `cluster init` cannot set it up."""

from pathlib import Path

from local_cluster import Cluster


class ClockNode(Cluster):
    """Like a joined cluster, this node requires TLS and tokens."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, 1, tls=True, variables={"RAFTQ_TEST_CLOCK": "1", "RAFTQ_COMMANDS_SAME_USER": "true"})

    def start(self) -> None:
        super().start()
        self.require_tokens()

    def create_token(self, user: str, roles: str, *options: str) -> str:
        # A soak skips more than the default lifetime of a year.
        return super().create_token(user, roles, "--expires", "never", *options)

    def advance(self, milliseconds: int) -> None:
        self.request("POST", "/v1/test/clock", {"advance_ms": milliseconds})
