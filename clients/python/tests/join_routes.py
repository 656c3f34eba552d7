"""Calls the operations that need a node with the CA keys, for test_contract.py."""

from __future__ import annotations

import hashlib
import json
import os
import signal
from pathlib import Path
from typing import Any

from conftest import eventually
from contract import CA_FILES, Contract
from local_cluster import free_ports, run_raftq


def call_all(contract: Contract, directory: Path) -> None:
    api, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
    try:
        run_raftq("cluster", "init", "--host", "127.0.0.1", "--api", api, "--peer", peer, "--dir", directory)
        CA_FILES[api] = str(directory / "admin/ca.pem")
        _call_all(contract, directory, api, peer)
    finally:
        CA_FILES.pop(api, None)
        os.kill(int((directory / "node.pid").read_text()), signal.SIGKILL)


def _call_all(contract: Contract, directory: Path, api: str, peer: str) -> None:
    def invoke(name: str, token: str, body: object = None, expect: int = 200) -> Any:
        previous = contract.token
        contract.token = token
        response = contract.invoke(name, body=body, node=api, headers={"raftq-timeout-ms": "20000"}, expect=expect)
        contract.token = None
        contract.invoke(name, body=body, node=api, expect=401)
        contract.token = previous
        return response

    admin = (directory / "admin/token").read_text().strip()
    for_nodes, for_workers, worker, renewed = (run_raftq("token", "draw").strip() for _ in range(4))
    invoke("createJoinToken", admin, {"token": _digest(for_nodes), "kind": "node", "lifetime_ms": 600_000})
    invoke("createJoinToken", admin, {"token": _digest(for_workers), "kind": "worker", "lifetime_ms": 600_000})

    invoke("enrollNode", for_nodes)
    invoke("joinNode", for_nodes, {"id": 1, "peer": peer})
    invoke("joinWorker", for_workers, {"token": _digest(worker), "host": "w1"})

    renewal = {"token": _digest(renewed), "ca_version": 1}
    invoke("renewWorkerToken", worker, renewal, expect=409)
    invoke("listTokens", admin)

    signer = json.loads((directory / "data/pki/keyring.json").read_text())["signer"]
    files = {f"{port}_{part}": signer[port][part] for port in ("peer", "api") for part in ("certificate", "key")}
    invoke("adoptCa", admin, {**files, "lifetime_s": 3600})

    def prepare_rotation() -> bool:
        """A prepared rotation makes the worker's token due."""
        invoke("rotateCa", admin, {"until": "prepared"})
        return bool(invoke("showCa", worker)["renew_token"])

    eventually(prepare_rotation)
    invoke("renewWorkerToken", worker, renewal)
    invoke("showCa", renewed)


def _digest(token: str) -> dict[str, str]:
    _, token_id, rest = token.split("_")
    return {"id": token_id, "sha256": hashlib.sha256(rest[:52].encode()).hexdigest()}
