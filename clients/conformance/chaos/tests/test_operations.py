"""An operator follows the runbooks in a random order, and nobody else has to change anything."""

import json
import os
import random
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack, closing

from joined_cluster import kill_background_process
from local_cluster import FIRST_START, binary, clean_environment, reserve_port

from runner.clients import find_clients
from runner.network import certificate_chain
from runner.polling import PATIENCE_S

#: The company's certificate needs a hostname, and only `localhost` resolves everywhere.
HOST = "127.0.0.1"
MACHINES = ["m1", "m2", "m3", "m4"]
#: Workers notice a rotation within a twentieth of this time.
LIFETIME = "60s"
SETTINGS = """# Reviewed in March.
names = ["queue.example.org"] # The load balancer.
[tls.api]
certificate = "{0}/chain.pem"
key = "{0}/node.key"
ca = "{0}/root.pem"
"""
APPLICATION = "import raftq; print(raftq.Client(timeout={}).submit(shell='true', queue='steady').id)"


class Site:
    """Three nodes, a spare machine, and two workers that are named after their queues."""

    def __init__(self, directory, seed):
        self.directory = directory
        self.random = random.Random(seed)
        self.settings = SETTINGS.format(directory)
        self.reservations = ExitStack()
        self.ports = {machine: [self.reserve_port(), self.reserve_port()] for machine in MACHINES}
        #: The ID of each running node, starting with the oldest.
        self.nodes = {}

    def set_up(self):
        certificate_chain(self.directory, "localhost", name_type="DNS")
        for machine in MACHINES:
            (self.directory / machine).mkdir()
            (self.directory / machine / "node.toml").write_text(self.settings)

        self.create_cluster("m1", "--lifetime", LIFETIME)
        self.join_worker("steady")
        self.join_worker("changing")

        # The operator trusts the cluster's CA, and a colleague trusts only the company's.
        hostnames = ",".join(f"localhost:{api}" for api, _ in self.ports.values())
        logins = [("operator", f"{HOST}:{self.ports['m1'][0]}", "m1/admin/ca.pem"), ("colleague", hostnames, "root.pem")]
        for user, servers, ca in logins:
            token = self.on_any_node("token", "create", user, "--role", "admin")
            self.run("--server", servers, "--ca", ca, "login", user=user, stdin=token)

    def close(self):
        for pid_file in self.directory.glob("*/*.pid"):
            kill_background_process(pid_file)
        self.reservations.close()

    def reserve_port(self):
        return self.reservations.enter_context(reserve_port(HOST)).getsockname()[1]

    def run(self, *arguments, user="operator", stdin=""):
        command = [binary(), "--timeout", f"{PATIENCE_S:g}s", *map(str, arguments)]
        environment = clean_environment() | FIRST_START | {"RAFTQ_PROFILE": "test", "XDG_CONFIG_HOME": str(self.directory / user)}
        result = subprocess.run(command, cwd=self.directory, env=environment, input=stdin, capture_output=True, text=True)
        assert result.returncode == 0, f"{user} cannot run {arguments}: {result.stderr}"
        return result.stdout.strip()

    def on_any_node(self, *arguments):
        return self.run("--server", f"unix:{self.random.choice(list(self.nodes))}/data/admin.sock", *arguments, user="root")

    def submit_from_python(self):
        environment = clean_environment() | {
            "PYTHONPATH": str(find_clients()["python"].directory / "src"),
            "RAFTQ_CREDENTIALS": str(self.directory / "operator/raftq/cluster"),
        }
        return int(subprocess.check_output([sys.executable, "-c", APPLICATION.format(PATIENCE_S)], env=environment))

    def placement(self, machine):
        api, peer = self.ports[machine]
        return ["--dir", machine, "--host", HOST, "--api", f"{HOST}:{api}", "--peer", f"{HOST}:{peer}"]

    def create_cluster(self, machine, *options):
        self.run("cluster", "init", *self.placement(machine), *options, user="root")
        self.nodes[machine] = 1
        self.join_node()
        self.join_node()

    def join_node(self, *options):
        machine = self.random.choice([machine for machine in MACHINES if machine not in self.nodes])
        _, *join = self.on_any_node("cluster", "join-command").split()
        self.nodes[machine] = json.loads(self.run(*join, *self.placement(machine), *options, "--json", user="root"))["id"]

    def join_worker(self, queue):
        _, *join = self.on_any_node("cluster", "join-command", "--worker", "--queue", queue).split()
        self.run(*join, "--dir", queue, user="root")

    def lose_disk(self, machine):
        kill_background_process(self.directory / machine / "node.pid")
        shutil.rmtree(self.directory / machine / "data")
        return self.nodes.pop(machine)

    def signal_workers(self, number):
        for pid_file in self.directory.glob("*/worker.pid"):
            os.kill(int(pid_file.read_text()), number)


def rotate_cas(site):
    if site.random.choice([True, False]):
        site.run("cluster", "rotate-ca")
        return

    site.on_any_node("cluster", "rotate-ca", "--prepare")
    site.run("auth")
    site.on_any_node("cluster", "rotate-ca", "--finish")


def replace_oldest_node(site):
    site.join_node("--replace", site.lose_disk(next(iter(site.nodes))))


def replace_worker(site):
    kill_background_process(site.directory / "changing/worker.pid")
    # A rotation would otherwise wait over a minute for the old worker.
    site.run("token", "revoke", (site.directory / "changing/worker/credentials/token").read_text().split("_")[1])
    shutil.rmtree(site.directory / "changing")
    site.join_worker("changing")


def lose_everything_and_restore(site):
    oldest = next(iter(site.nodes))
    shutil.copy(site.directory / oldest / "data/pki/keyring.json", site.directory)

    # A worker that renews its token after the backup would have to join again.
    site.signal_workers(signal.SIGSTOP)
    site.run("cluster", "backup", "--out", "backup")
    for machine in list(site.nodes):
        site.lose_disk(machine)
    site.signal_workers(signal.SIGCONT)

    site.create_cluster(oldest, "--restore", "backup", "--keep-tokens", "--keys", "keyring.json")
    site.run("resume", "--all")
    (site.directory / "backup").unlink()


def test_operations_in_any_order_keep_logins_workers_settings_and_jobs(tmp_path_factory, seed, repetitions):
    operations = [rotate_cas, replace_oldest_node, replace_worker, lose_everything_and_restore] * repetitions

    with closing(Site(tmp_path_factory.mktemp("site"), seed)) as site:
        site.random.shuffle(operations)
        site.set_up()
        jobs = [site.submit_from_python()]

        for operation in operations:
            print(f"seed {seed}: {operation.__name__}")
            jobs.append(site.run("submit", "-q", "steady", "--", "true"))
            operation(site)

            jobs.append(site.run("submit", "-q", "changing", "--", "true", user="colleague"))
            jobs.append(site.submit_from_python())
            site.run("wait", *jobs)
            for machine in site.nodes:
                lines = (site.directory / machine / "node.toml").read_text().splitlines()
                assert set(site.settings.splitlines()) <= set(lines)
