"""The whole product: three joined nodes, the pool, `raftq worker`, and an application in each language."""

import json
import os
import signal
import subprocess
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from joined_cluster import JoinedCluster

from runner.clients import Client, driver_command
from runner.driver import Driver
from runner.messages import Request, Response
from runner.polling import PATIENCE_S
from runner.proxy import Forward
from runner.workflows import DAY_MS

from ..situations import Coverage
from .api import Api
from .history import History
from .machines import Machines
from .network import ClientNetwork, PeerNetwork
from .resources import ALLOCATOR_VARIABLES, CACHE_VARIABLES, MEMORY_VARIABLES

POOL_QUEUE = "default"
COMMAND_QUEUE = "commands"
#: `raftq worker` also serves this queue, whose jobs are deleted as soon as they finish.
EPHEMERAL_QUEUE = "ephemeral"
LEASE_MS = 3000
PENDING_WORK_MS = 1000
#: A story can keep its step running, so there must be a slot for each concurrent job.
SLOTS = 32


class Worker:
    """A worker process, which a supervisor replaces."""

    def __init__(self, launch: Callable[[], Driver | subprocess.Popen[bytes]]) -> None:
        self._launch = launch
        self.process = launch()

    def has_exited(self) -> bool:
        if isinstance(self.process, Driver):
            return self.process.has_exited()
        return self.process.poll() is not None

    def send_signal(self, number: signal.Signals) -> None:
        if not self.has_exited():
            os.kill(self.process.pid, number)

    def restart(self) -> None:
        self.close()
        self.process = self._launch()

    def close(self) -> None:
        if isinstance(self.process, Driver):
            self.process.close()
        else:
            self.process.kill()
            self.process.wait()


class Deployment:
    """Every process has only the roles that the production guide gives it. Each language has a queue of the same name."""

    def __init__(self, directory: Path, clients: list[Client], seed: int, resources: ExitStack) -> None:
        self.directory = directory
        self.history = History()
        self.coverage = Coverage()
        self.node_restarts = 0
        self._clients = {client.name: client for client in clients}
        self._resources = resources

        self.cluster = resources.enter_context(closing(JoinedCluster(directory, variables=ALLOCATOR_VARIABLES)))
        self.cluster.set_up()
        self.machines = Machines(directory)
        limits = CACHE_VARIABLES | MEMORY_VARIABLES
        self.cluster.node_variables = {node: self.machines.variables(node) | limits for node in self.cluster.addresses}
        self.peer_network = resources.enter_context(closing(PeerNetwork(self.cluster)))
        self.cluster.start()
        self.client_network = resources.enter_context(closing(ClientNetwork(self.cluster, seed, self.coverage)))
        self.client_network.intercept(lambda request: request.path in ("/v1/claim", "/v1/leases"), _shorten_lease)

        self.cluster.start_pool(2)
        self.cluster.administer("policy", "--archive-after", "5m", "--delete-after", "5m")
        self.cluster.request("PUT", f"/v1/queues/{EPHEMERAL_QUEUE}", {"delete_after_ms": 1})

        web_token = self.cluster.token_file("web", "submit")
        self._worker_token = self.cluster.token_file("worker", "work,submit")
        self._machine_token = self.cluster.token_file("machine", "work")
        self.web_api = self._api(web_token)
        self.worker_api = self._api(self._worker_token)
        self.operator_api = self._api(self.cluster.token_file("operator", "operate"))
        self.admin_api = self._api(self.cluster.admin_token_file)

        #: The web process of each language.
        self.callers = {name: resources.enter_context(closing(self._driver(name, web_token))) for name in self._clients}
        self.workers = self.start_workers()
        for language in self._clients:
            # Each queue is in the middle of a rolling deploy, which only the instruction `version` notices.
            name = f"{language}-next"
            worker = Worker(partial(self._library_worker, language, {}, name, version=1))
            self.workers[name] = resources.enter_context(closing(worker))

    def start_workers(self, **options: int) -> dict[str, Worker]:
        """Starts one more worker for each queue. The options apply to the workers of the libraries."""
        return {queue: self._start_worker(queue, options) for queue in [*self._clients, COMMAND_QUEUE]}

    def patient_worker(self, language: str, queue: str) -> Driver:
        """Starts a worker with one slot, which no timeout ever frees from a run that has pending work."""
        driver = self._driver(language, self._worker_token)
        driver.ok("work", queue=queue, slots=1, grace_ms=0, lease_ms=LEASE_MS, pending_work_ms=DAY_MS)
        return driver

    def _start_worker(self, queue: str, options: dict[str, int]) -> Worker:
        worker = Worker(self._command_worker if queue == COMMAND_QUEUE else lambda: self._library_worker(queue, options, queue))
        return self._resources.enter_context(closing(worker))

    def _library_worker(self, language: str, options: dict[str, int], name: str, version: int = 0) -> Driver:
        driver = self._driver(language, self._worker_token, name, version)
        timeouts = {"grace_ms": 500, "lease_ms": LEASE_MS, "pending_work_ms": PENDING_WORK_MS}
        driver.ok("work", queue=language, slots=SLOTS, **timeouts, **options)
        return driver

    def _command_worker(self) -> subprocess.Popen[bytes]:
        command = [str(self.cluster.program), "worker", "--queue", f"{COMMAND_QUEUE},{EPHEMERAL_QUEUE}"]
        command += ["--slots", "4", "--lease", f"{LEASE_MS}ms"]
        environment = self._environment(self._machine_token)
        with (self.directory / f"{COMMAND_QUEUE}.log").open("ab") as log:
            return subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _driver(self, language: str, token_file: Path, log_name: str = "", version: int = 0) -> Driver:
        environment = self._environment(token_file) | {"CONFORMANCE_VERSION": str(version)}
        with (self.directory / f"{log_name or language}.log").open("ab") as log:
            return Driver(driver_command(self._clients[language]), environment, self.history.add_event, log)

    def _environment(self, token_file: Path) -> dict[str, str]:
        return self.cluster.client_environment(token_file) | {
            "RAFTQ_SERVER": ",".join(self.client_network.addresses.values()),
            "CONFORMANCE_TIMEOUT_MS": str(int(PATIENCE_S * 1000)),
            "TMPDIR": str(self.directory),
        }

    def _api(self, token_file: Path) -> Api:
        return self._resources.enter_context(closing(Api(self.cluster, token_file)))


def _shorten_lease(request: Request, forward: Forward) -> Response | None:
    """Go and Rust workers have no option for the lease, so each of their crashes would cost a minute."""
    if request.claim and "lease_ms" not in request.claim:
        request.claim["lease_ms"] = LEASE_MS
        request.body = json.dumps(request.json).encode()
    return forward()
