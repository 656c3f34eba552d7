"""The scenario for machines that join as workers and replace each other (level 14)."""

from __future__ import annotations

import hashlib
import ssl

from .node import DAY_MS, Json, Node, task

CHECKSUM_CHARS = 7
SILENCE_MS = 600_000


def adopt_ca(node: Node) -> None:
    """Gives the node the CA keys, without which no machine can join. The keys never enter the log."""
    node.administer("certs", "init", "ca")
    node.administer("certs", "node", "1", "--ca", "ca", "--host", "127.0.0.1", "--out", "tls")
    with (node.directory / "node.toml").open("a") as config:
        config.write(f'[tls]\ndir = "{node.directory}/tls"\n')
    node.tls = ssl.create_default_context(cafile=node.directory / "ca/api-ca.pem")

    # Certificates are valid from an hour before the real time. The log must not end in the future either.
    node.restart(node.level, -node.wall_offset_ms - 2 * SILENCE_MS)
    node.administer("cluster", "adopt-ca", "ca")


def draw_token(node: Node) -> tuple[str, Json]:
    """Returns a well-formed token that the cluster does not know, and the fields with which to register it."""
    token = node.create_token("unused", "--role", "read")
    _, token_id, secret = token.split("_")
    node.call("POST", f"/v1/tokens/{token_id}/revoke", {})
    node.call("DELETE", f"/v1/tokens/{token_id}", {})
    return token, {"id": token_id, "sha256": hashlib.sha256(secret[:-CHECKSUM_CHARS].encode()).hexdigest()}


def replaced_machines(node: Node) -> None:
    admin = node.token = node.create_token("fleet", "--role", "admin")
    node.put("/v1/auth", mode="require", same_user=True)
    adopt_ca(node)
    (join_token, join_digest), *machines = (draw_token(node) for _ in range(3))
    request = {"kind": "worker", "token": join_digest, "queues": ["fleet"], "lifetime_ms": DAY_MS}
    node.call("POST", "/v1/cluster/join-tokens", request)
    node.submit(task("fleet"), task("private"))

    # The second machine cannot take the name until the first has been silent.
    for token, digest in machines:
        node.token = join_token
        node.call("POST", "/v1/cluster/join/worker", {"token": digest, "host": "builder"})
        node.token = token
        node.put("/v1/workers/builder", kind="task", host="builder", slots=1, ttl_ms=DAY_MS)

    node.token = admin
    node.restart(node.level, SILENCE_MS)
    node.token = token
    node.put("/v1/workers/builder", kind="task", host="builder", slots=1, ttl_ms=DAY_MS)
    for queue in ("fleet", "private"):
        node.succeed(node.claim("builder", queues=[queue]))

    node.token = admin
    node.put("/v1/auth", mode="off")
    node.token = None
