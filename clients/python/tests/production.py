"""The setup of docs/guides/production.md, in which the manual's examples run: a joined cluster, TLS and narrow roles."""

from __future__ import annotations

import pathlib
from collections.abc import Iterator

import pytest
from joined_cluster import JoinedCluster

import raftq

WEB = "submit"
WORKER = "work,submit"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinedCluster]:
    """The examples use ordinary names for queues and limits, so each module has its own cluster."""
    with JoinedCluster(tmp_path_factory.mktemp("joined")) as cluster:
        cluster.start_pool(2)
        yield cluster


@pytest.fixture
def client(cluster: JoinedCluster) -> Iterator[raftq.Client]:
    """An administrator, who inspects what the examples have done."""
    with raftq.Client(cluster.servers, ca=cluster.ca, token_file=cluster.admin_token_file) as client:
        yield client


def token_file(cluster: JoinedCluster, roles: str) -> pathlib.Path:
    return cluster.token_file(roles.replace(",", "-"), roles)


def with_worker_token(cluster: JoinedCluster, script: str) -> str:
    """A worker that a shell session starts would otherwise inherit the submitter's token."""
    return script.replace("raftq-python worker", f"RAFTQ_TOKEN_FILE={token_file(cluster, WORKER)} raftq-python worker")
