"""A real node for an application's tests (docs/clients/testing.md)."""

from __future__ import annotations

import math
import os
import shutil
import socket
import subprocess
import sysconfig
import tempfile
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING

from .._transport.clock import now
from .._wire.request import segment
from ..client import Client
from ..errors import Error
from ..functions.startup import started
from ._redirection import redirected
from .reset import reset

if TYPE_CHECKING:
    from typing_extensions import Self

HOST = "127.0.0.1"
POLL_INTERVAL_S = 0.01
# A short grace period for functions that are still running when a test ends.
GRACE_S = 1.0
# Standard input closes when the test process dies, even from a signal that runs no exit handler.
WATCHDOG_SCRIPT = 'read -r _; kill -KILL "$1"; sleep 1; rm -rf "$2"'


class Node:
    """A temporary single-node cluster on loopback, which runs for the duration of a `with` block.

        with Node() as node, node.worker(client):
            assert send_mail.delay("ann").get(timeout=10) == "sent"

    `binary` is the `raftq` program. The default is `RAFTQ_BIN`, then the `raftq` of this Python environment, and then the one on
    the `PATH`. `options` contains additional flags for `raftq node`, and `timeout` limits the startup and each later wait, in
    seconds.

    With `address`, the block instead attaches to a running `raftq node --test-clock`, and first deletes that node's jobs and
    schedules. The default is `RAFTQ_TEST_SERVER`, unless you pass `binary` or `options`.
    """

    def __init__(
        self,
        binary: str | os.PathLike[str] | None = None,
        *,
        options: Iterable[str] = (),
        timeout: float = 60,
        address: str | None = None,
    ) -> None:
        self._binary = os.fspath(binary or os.environ.get("RAFTQ_BIN") or _installed_binary() or "raftq")
        self._options = list(options)
        self._timeout = timeout
        self._cleanup = ExitStack()
        self._address: str | None = None

        needs_own_node = bool(binary or self._options)
        if address and needs_own_node:
            raise ValueError("cannot combine address with binary or options: the node at that address is already running")
        self._shared_address = os.environ.get("RAFTQ_TEST_SERVER") if address is None and not needs_own_node else address

    @property
    def address(self) -> str:
        """The node's URL, for `Client` or `RAFTQ_SERVER`."""
        if self._address is None:
            raise RuntimeError("cannot use the node: it is not running; start it with `with Node() as node:`")
        return self._address

    def client(self) -> Client:
        """Returns a new client for this node, which ignores the token and the CA in the environment."""
        return Client(self.address, token="")

    @contextmanager
    def connect(self, client: Client) -> Iterator[Client]:
        """Redirects an existing client, such as the client of your functions, to this node."""
        with redirected(client, self.address):
            yield client

    @contextmanager
    def worker(self, client: Client, *, queues: str | Iterable[str] | None = None, slots: int = 4) -> Iterator[Client]:
        """Redirects `client` to this node, sets up its schedules and queues, and runs its functions in local threads."""
        functions = client.functions
        with self.connect(client):
            functions.application.discover()
            for queue, settings in functions.application.queue_settings.items():
                if settings:
                    client.request("PUT", f"/v1/queues/{segment(queue)}", settings)

            worker = client.worker(queues or functions.queues, functions.kinds, slots, grace=GRACE_S)
            thread = threading.Thread(target=worker.run, args=(functions.run_in_thread,), name="raftq test worker", daemon=True)
            with functions.lifespan.running(worker.stop), started(client, worker, functions.schedules) as schedules:
                thread.start()
                # The test might skip time next.
                schedules.join(self._timeout)
                worker.check()
                yield client
            thread.join(GRACE_S)

    def advance(self, duration: float | timedelta) -> None:
        """Skips time, in seconds, and returns once the delays, retries, sleeps and schedules in that time are due.

        Running jobs keep their leases. A sleep begins when its workflow reaches it, so call `wait_until_idle` first.
        """
        seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
        if not 0 <= seconds < math.inf:
            raise ValueError(f"invalid duration {duration!r}: expected a finite duration that is not negative")
        with self.client() as client:
            client.timeout = self._timeout
            client.request("POST", "/v1/test/clock", {"advance_ms": round(seconds * 1000)})

    def wait_until_idle(self, timeout: float | None = None) -> None:
        """Waits until no job is running or ready to run. Raises `TimeoutError` after `timeout` seconds."""
        deadline = now() + (self._timeout if timeout is None else timeout)
        with self.client() as client:
            client.timeout = self._timeout
            while not (activity := client.request("GET", "/v1/test/idle"))["idle"]:
                if now() >= deadline:
                    remaining = f"{activity['running']} running and {activity['ready']} ready jobs remain"
                    raise TimeoutError(f"the node is not idle: {remaining}; check that a worker serves them")
                time.sleep(POLL_INTERVAL_S)

    def __enter__(self) -> Self:
        if self._address is not None:
            raise RuntimeError("cannot start the node: it is already running")
        if self._shared_address:
            self._attach(self._shared_address)
            return self

        program = shutil.which(self._binary)
        if program is None:
            hint = "install raftq, or set RAFTQ_BIN to its path; without Linux, set RAFTQ_TEST_SERVER to a node in a container"
            raise FileNotFoundError(f"cannot find the program {self._binary!r}: {hint}")

        with ExitStack() as cleanup:
            directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="raftq-")))
            api = self._choose_address()
            peer = _reserve_address()
            command = [program, "node", "--data-dir", str(directory / "data"), "--api", api, "--peer", peer, *self._options]

            # These variables could make the node use a real configuration, or send a real token to a job.
            environment = {name: value for name, value in os.environ.items() if not name.startswith("RAFTQ_")}
            environment["RAFTQ_TEST_CLOCK"] = "1"
            with (directory / "log").open("wb") as log:
                # A separate session keeps Ctrl-C from stopping the node before its workers.
                process = subprocess.Popen(
                    command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
                )

            cleanup.callback(process.wait)
            cleanup.callback(process.kill)  # A graceful shutdown is unnecessary, because the data is discarded.
            cleanup.enter_context(_watchdog(process.pid, directory))

            self._address = f"http://{api}"
            cleanup.callback(setattr, self, "_address", None)
            self._wait_until_ready(process, directory / "log")
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    def _attach(self, address: str) -> None:
        with ExitStack() as cleanup:
            self._address = address if "://" in address else f"http://{address}"
            cleanup.callback(setattr, self, "_address", None)
            with self.client() as client:
                client.timeout = self._timeout
                reset(client)
            self._cleanup = cleanup.pop_all()

    def _choose_address(self) -> str:
        return _reserve_address()

    def _wait_until_ready(self, process: subprocess.Popen[bytes], log: Path) -> None:
        deadline = now() + self._timeout
        while process.poll() is None and now() < deadline:
            if self._is_ready():
                return
            time.sleep(POLL_INTERVAL_S)
        code = process.poll()
        cause = f"it was not ready after {self._timeout:g} s" if code is None else f"it exited with code {code}"
        raise RuntimeError(f"cannot start `raftq node`: {cause}\n{log.read_text(errors='replace')}")

    def _is_ready(self) -> bool:
        """Returns whether the node is the leader and serves at its newest permitted feature level."""
        with suppress(Error), self.client() as client:
            client.timeout = 0.5
            status = client.request("GET", "/v1/cluster")
            is_newest = status["feature_level"] == status["feature_level_known"] or status.get("feature_level_hold")
            return bool(status["role"] == "leader" and is_newest)
        return False


def _installed_binary() -> str | None:
    """Finds the program of the `raftq-server` package, whose directory is on the `PATH` only in an activated environment."""
    return shutil.which("raftq", path=sysconfig.get_path("scripts"))


@contextmanager
def _watchdog(pid: int, directory: Path) -> Iterator[None]:
    """Kills the node and deletes its data if this process dies inside the block."""
    command = ["/bin/sh", "-c", WATCHDOG_SCRIPT, "sh", str(pid), str(directory)]
    silence = subprocess.DEVNULL
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=silence, stderr=silence, start_new_session=True) as watchdog:
        try:
            yield
        finally:
            watchdog.kill()


def _reserve_address() -> str:
    """Returns a free address, and leaves its port in TIME_WAIT so that the system doesn't assign it to another program."""
    with socket.create_server((HOST, 0)) as listener:
        port = listener.getsockname()[1]
        with socket.create_connection((HOST, port)):
            listener.accept()[0].close()
    return f"{HOST}:{port}"
