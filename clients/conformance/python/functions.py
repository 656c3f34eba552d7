"""A Python function that the other clients submit by name."""

import os

import raftq

client = raftq.Client()


@client.task("greet", queue=os.environ["CONFORMANCE_QUEUE"])
def greet(name: str, *, greeting: str) -> str:
    return f"{greeting}, {name}"
