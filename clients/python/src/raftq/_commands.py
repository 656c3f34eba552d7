"""The commands `raftq-python dev` and `raftq-python deploy`."""

from __future__ import annotations

import argparse
import logging
import os
import socket
import sys
from contextlib import nullcontext

from ._transport.nodes import authority
from ._transport.resolver import address
from .client import Client
from .errors import Error
from .functions.loader import LoadError, NoFunctions, load
from .functions.prefork import autoreload
from .testing import Node
from .testing._redirection import redirected
from .worker import log_setup

#: The first address that a client tries by default.
DEV_ADDRESS = "127.0.0.1:7401"
#: These settings belong to another cluster.
CLUSTER_VARIABLES = ("RAFTQ_CA", "RAFTQ_CREDENTIALS", "RAFTQ_JOB_TOKEN_FILE", "RAFTQ_TOKEN", "RAFTQ_TOKEN_FILE")


class DevNode(Node):
    """A temporary node at a given address."""

    def __init__(self, api: str) -> None:
        super().__init__(address="")
        self._api = authority(api)

    def _choose_address(self) -> str:
        # Another node at this address would otherwise be mistaken for the new one.
        host, port = address(self._api)
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        try:
            socket.create_server((host, port), family=family).close()
        except OSError as error:
            hint = "stop the program that uses the address, or pass another with --api"
            raise RuntimeError(f"cannot listen on {self._api}: {error.strerror}; {hint}") from None
        return self._api


def dev(args: argparse.Namespace, worker_arguments: list[str]) -> int:
    """Runs a node and a worker until the worker is stopped. Each change restarts the worker and deploys again."""
    logging.basicConfig(level=logging.INFO, format=log_setup.FORMAT)
    try:
        with DevNode(args.api) as node:
            for name in CLUSTER_VARIABLES:
                os.environ.pop(name, None)
            os.environ["RAFTQ_SERVER"] = node.address
            _say(f"The web UI is at {node.address}/")
            if args.api != DEV_ADDRESS:
                _say(f"To submit jobs, set RAFTQ_SERVER={node.address}")
            _say("Press Ctrl-C to stop. The node's jobs are then deleted.")

            program = [sys.executable, "-m", "raftq"]
            redeploy = [*program, "deploy", *args.modules, "--app", "dev", "--prune", "--force", "--only-at", node.address]
            return autoreload.run([*program, "worker", *worker_arguments], redeploy)
    except (OSError, RuntimeError, ValueError) as error:
        return _fail(error)


def deploy(args: argparse.Namespace) -> int:
    """Prints one line for each schedule, limit and queue."""
    try:
        client = _client_to_deploy(args)
        # The application might name a real cluster in its code, which `dev` must never prune.
        with redirected(client, args.only_at) if args.only_at else nullcontext():
            changes = client.deploy(args.app, prune=args.prune, force=args.force, dry_run=args.dry_run)
    except (Error, LoadError, ValueError) as error:
        return _fail(error)

    for change in changes:
        _say(f"{change.action:<9}  {change.type:<8}  {change.name}")
    if any(change.action == "obsolete" for change in changes):
        sys.stderr.write("The obsolete entries stay in effect. To remove them, add --prune.\n")
    if args.dry_run:
        sys.stderr.write("This was a dry run, so nothing has changed.\n")
    return 0


def _client_to_deploy(args: argparse.Namespace) -> Client:
    try:
        return load(args.modules)
    except NoFunctions as error:
        clients = {candidate for candidate in error.candidates if isinstance(candidate, Client)}
        if not args.force or len(clients) != 1:
            raise
        return clients.pop()


def _say(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def _fail(error: Exception) -> int:
    sys.stderr.write(f"raftq-python: {error}\n")
    return 2
