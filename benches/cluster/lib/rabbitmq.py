"""Runs a temporary RabbitMQ cluster on loopback, as a reference for throughput."""

from __future__ import annotations

import contextlib
import os
import pathlib
import secrets
import socket
import subprocess
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from local_cluster import free_ports

from .cpu import read_stat
from .processes import Process, run_process, start_process, temporary_directory, wait_until
from .report import print_progress

NODES = 3
START_SECONDS = 120.0
TOOLCHAINS = pathlib.Path(__file__).resolve().parents[3] / "scripts/lib/toolchains"
INSTALL_CURRENT = '. "$1"; use_conda_package rabbitmq rabbitmq-server || exit; command -v rabbitmq-server'
# The commands that Debian puts on the PATH are wrappers, which switch to the system's RabbitMQ user.
DEBIAN_PROGRAMS = pathlib.Path("/usr/lib/rabbitmq/bin")
DEBIAN_ERLANG_PROGRAMS = pathlib.Path("/usr/bin")


@dataclass
class Installation:
    """The directories of a RabbitMQ release's commands, and of the Erlang release that it was built for."""

    programs: pathlib.Path
    erlang_programs: pathlib.Path


@dataclass
class RabbitMqNode:
    process: Process
    amqp_port: int


@dataclass
class RabbitMqCluster:
    version: str
    nodes: list[RabbitMqNode]

    def cpu_seconds(self) -> float:
        for node in self.nodes:
            node.process.check_running()
        return sum(read_stat(node.process.pid).own_seconds for node in self.nodes)

    def is_idle(self) -> bool:
        before = self.cpu_seconds()
        time.sleep(0.25)
        return self.cpu_seconds() - before < 0.03


def find_installations() -> list[Installation]:
    """Returns conda-forge's release, which is installed into the cache on first use, and Debian's if the machine has it."""
    installations = []
    command = ["bash", "-ec", INSTALL_CURRENT, "bash", str(TOOLCHAINS)]
    result = subprocess.run(command, stdout=subprocess.PIPE, text=True)
    if result.returncode == 0:
        programs = pathlib.Path(result.stdout.strip()).parent
        installations.append(Installation(programs, programs))
    else:
        print_progress("skipping the current release of RabbitMQ: cannot install it with micromamba")
    if (DEBIAN_PROGRAMS / "rabbitmq-server").exists():
        installations.append(Installation(DEBIAN_PROGRAMS, DEBIAN_ERLANG_PROGRAMS))
    else:
        print_progress("skipping Debian's RabbitMQ: the package rabbitmq-server is not installed")
    return installations


@contextlib.contextmanager
def start_rabbitmq(installation: Installation, disk_variables: Mapping[str, str]) -> Iterator[RabbitMqCluster]:
    """Runs the nodes without plugins, independently of any RabbitMQ service on the machine."""
    with temporary_directory() as directory, contextlib.ExitStack() as stack:
        cookie = directory / ".erlang.cookie"
        cookie.write_text(secrets.token_hex())
        cookie.chmod(0o400)
        variables = {
            **disk_variables,
            "HOME": str(directory),
            # RabbitMQ's scripts run the first `erl` on the PATH.
            "PATH": os.pathsep.join([str(installation.erlang_programs), *os.get_exec_path()]),
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "ERL_EPMD_PORT": str(stack.enter_context(start_port_mapper(installation))),
            # Unlike RabbitMQ's own variables, this variable also applies to the temporary Erlang nodes of its scripts.
            "ERL_FLAGS": "-kernel inet_dist_use_interface {127,0,0,1}",
            "RABBITMQ_CONF_ENV_FILE": os.devnull,
        }
        # The nodes start one at a time, so that they cannot form separate clusters.
        nodes = [stack.enter_context(start_node(installation, directory, number, variables)) for number in range(1, NODES + 1)]
        control = [str(installation.programs / "rabbitmqctl"), "--node", node_name(1)]
        # A quorum queue silently gets fewer replicas if a node has not joined.
        run_process([*control, "await_online_nodes", str(NODES)], START_SECONDS, variables)
        yield RabbitMqCluster(run_process([*control, "version"], START_SECONDS, variables).strip(), nodes)


@contextlib.contextmanager
def start_port_mapper(installation: Installation) -> Iterator[int]:
    """Runs epmd and yields its port. Otherwise, Erlang would start epmd as a daemon that outlives the benchmark."""
    [port] = free_ports(1)
    with start_process([installation.erlang_programs / "epmd", "-address", "127.0.0.1", "-port", str(port)]) as process:
        wait_until("epmd is ready", lambda: is_listening(process, port))
        yield port


@contextlib.contextmanager
def start_node(
    installation: Installation, parent: pathlib.Path, number: int, cluster_variables: Mapping[str, str]
) -> Iterator[RabbitMqNode]:
    amqp_port, distribution_port = free_ports(2)
    directory = parent / f"node{number}"
    directory.mkdir()
    (directory / "rabbitmq.conf").write_text(format_config(number, amqp_port))
    # By default, a channel is throttled at 32 unconfirmed messages.
    (directory / "advanced.config").write_text("[{rabbit, [{quorum_commands_soft_limit, 1024}]}].\n")
    (directory / "enabled_plugins").write_text("[].\n")
    variables = {
        **cluster_variables,
        "RABBITMQ_NODENAME": node_name(number),
        "RABBITMQ_DIST_PORT": str(distribution_port),
        "RABBITMQ_CONFIG_FILE": str(directory / "rabbitmq.conf"),
        "RABBITMQ_CONFIG_FILES": str(directory / "conf.d"),
        "RABBITMQ_ADVANCED_CONFIG_FILE": str(directory / "advanced.config"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(directory / "enabled_plugins"),
        "RABBITMQ_MNESIA_BASE": str(directory / "data"),
        "RABBITMQ_LOG_BASE": str(directory / "log"),
        "RABBITMQ_LOGS": "-",
        "ERL_CRASH_DUMP": str(directory / "erl_crash.dump"),
        # With this variable, the start script replaces itself with the Erlang VM, so the process ID is the node's.
        "RABBITMQ_ALLOW_INPUT": "true",
    }
    with start_process([installation.programs / "rabbitmq-server", "-noinput"], variables) as process:
        wait_until(f"RabbitMQ node {number} is ready", lambda: is_listening(process, amqp_port), 0.1, START_SECONDS)
        yield RabbitMqNode(process, amqp_port)


def format_config(number: int, amqp_port: int) -> str:
    lines = [f"listeners.tcp.default = 127.0.0.1:{amqp_port}", "log.console.level = warning"]
    lines += ["cluster_formation.peer_discovery_backend = classic_config"]
    lines += [f"cluster_formation.classic_config.nodes.{peer} = {node_name(peer)}" for peer in range(1, number + 1)]
    return "\n".join(lines) + "\n"


def node_name(number: int) -> str:
    return f"node{number}@localhost"


def is_listening(process: Process, port: int) -> bool:
    process.check_running()
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
