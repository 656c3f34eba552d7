"""Reads the credentials directory in `RAFTQ_CREDENTIALS`, which the `raftq` command writes and keeps current."""

from __future__ import annotations

import os
import pathlib
from collections.abc import Iterable
from contextlib import suppress

from .nodes import authority, split_servers
from .tls import HTTP, HTTPS, Path


def apply_directory(
    servers: str | Iterable[str] | None, ca: Path | None, token: str | None, token_file: Path | None
) -> tuple[str | Iterable[str] | None, Path | None, Path | None]:
    """Returns `servers`, `ca` and `token_file`, with the directory's values for those that are specified nowhere else."""
    if not (variable := os.environ.get("RAFTQ_CREDENTIALS")):
        return servers, ca, token_file
    directory = pathlib.Path(variable).expanduser()
    stored = _read_addresses(directory / "servers")
    scheme = next((scheme for scheme in (HTTP, HTTPS) if stored and stored[0].startswith(scheme)), "")

    if servers is None:
        servers = os.environ.get("RAFTQ_SERVER") or None
    if servers is None and not stored:
        raise ValueError(f"cannot read the servers in {directory}: check RAFTQ_CREDENTIALS, or run `raftq login`")
    named = [server.removeprefix(HTTP) for server in stored] if servers is None else split_servers(servers)

    # The token goes neither to another cluster nor over a connection that should have TLS.
    cluster_nodes = {authority(server) for server in stored + _read_addresses(directory / "login")}
    is_downgrade = scheme != HTTP and any(server.strip().startswith(HTTP) for server in named)
    if is_downgrade or not cluster_nodes.issuperset(map(authority, named)):
        return named, ca, token_file

    if scheme == HTTPS:
        named = [HTTPS + authority(server) for server in named]
    if not (scheme or ca or os.environ.get("RAFTQ_CA")):
        ca = directory / "ca.pem"
    if token is None and not (token_file or os.environ.get("RAFTQ_TOKEN_FILE") or os.environ.get("RAFTQ_TOKEN")):
        token_file = directory / "token"
    return named, ca, token_file


def _read_addresses(file: pathlib.Path) -> list[str]:
    with suppress(OSError):
        return file.read_text(encoding="utf-8").split()
    return []
