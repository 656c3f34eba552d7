"""Runs a job on a node that the fixture of the installed client starts."""

import raftq
from raftq.testing import Node

client = raftq.Client()


@client.task("double")
def double(number: int) -> int:
    return 2 * number


with Node() as node, node.worker(client):
    assert double.delay(21).get(timeout=60) == 42
