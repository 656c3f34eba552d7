"""Every type of connection to nodes that require TLS, and the error messages when TLS fails."""

from __future__ import annotations

import asyncio
import contextlib
import os
import pathlib
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from queue import SimpleQueue

import pytest
from local_cluster import Cluster, run_raftq
from package import PACKAGE

import raftq
import raftq.aio
from raftq._transport.nodes import NodeSelector

UNTRUSTED = "not signed by any CA that is trusted here; use the cluster's api-ca.pem as `ca`, or name it in RAFTQ_CA"


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("secure"), tls=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def other_ca(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    """A CA that has the same name as the cluster's CA, but a different key."""
    directory = tmp_path_factory.mktemp("other") / "ca"
    run_raftq("certs", "init", directory)
    return directory / "api-ca.pem"


@pytest.fixture(autouse=True)
def no_ca_in_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("RAFTQ_CA", raising=False)


def https(cluster: Cluster) -> str:
    return ",".join(f"https://{node}" for node in cluster.addresses.values())


def test_calls_worker_and_events_use_tls(secure: Cluster, queue: str) -> None:
    with raftq.Client(secure.servers, ca=secure.ca) as client:
        events = client.events()
        text = "x" * 50_000  # Larger than one TLS record.
        job = client.submit(queue=queue, body=text)

        with client.worker(queue, slots=4) as worker:
            for task in worker:
                with task:
                    task.result = task.body
                worker.stop()

        assert job.wait(20).result == text
        assert next(event.kind for event in events if event.data.get("job") == job.id) == "posted"
        events.close()


def test_each_node_leads_to_the_leader(secure: Cluster, queue: str) -> None:
    for node in secure.addresses.values():
        with raftq.Client(f"https://{node}", ca=secure.ca) as client:
            client.submit(queue=queue, body="x")


def test_async_client_connects(secure: Cluster) -> None:
    async def main() -> None:
        async with raftq.aio.Client(secure.servers, ca=secure.ca) as client:
            jobs = await asyncio.gather(*(client.submit(shell="exit 0") for _ in range(3)))
            await asyncio.gather(*(job.wait(20) for job in jobs))
            async for event in client.events("0.0"):
                if event.data.get("job") == jobs[0].id:
                    break
        async with raftq.aio.Client(https(secure)) as client_without_ca:
            with pytest.raises(raftq.Unreachable, match=UNTRUSTED):
                await client_without_ca.queues()

    asyncio.run(main())


def test_ca_defaults_to_environment_and_then_system(secure: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as environment:
        environment.setenv("RAFTQ_CA", str(secure.ca))
        raftq.Client(secure.servers).queues()
    monkeypatch.setenv("SSL_CERT_FILE", str(secure.ca))
    raftq.Client(https(secure)).queues()


def test_job_board_connects(secure: Cluster, queue: str) -> None:
    pytest.importorskip("taskflow")
    from raftq.taskflow import RaftqJobBoard  # noqa: PLC0415

    board = RaftqJobBoard("board", {"host": secure.servers, "ca": str(secure.ca), "queue": queue})
    board.connect()
    posted: SimpleQueue[str] = SimpleQueue()
    board.notifier.register("POSTED", lambda _, details: posted.put(details["job"].name))
    board.post("a flow")
    assert posted.get(timeout=10) == "a flow"
    board.close()


def test_exit_after_directory_change_releases_jobs(secure: Cluster, queue: str) -> None:
    program = f"""
import os, time, raftq
client = raftq.Client("{secure.servers}", ca="ca/api-ca.pem")
os.chdir("/")
with client.worker("{queue}", slots=2, grace=0.1) as worker:
    worker.run(lambda task: (print("began", flush=True), time.sleep(60)))
"""
    with raftq.Client(secure.servers, ca=secure.ca) as client:
        job = client.submit(queue=queue, body="x")
        environment = {**os.environ, "PYTHONPATH": str(PACKAGE / "src")}
        command = [sys.executable, "-c", program]

        with subprocess.Popen(command, cwd=secure.ca.parents[1], env=environment, stdout=subprocess.PIPE) as process:
            assert process.stdout is not None
            assert process.stdout.readline() == b"began\n"
            process.terminate()

        deadline = time.monotonic() + 10
        while job.refresh().status != "queued":
            assert time.monotonic() < deadline, job.fields
            time.sleep(0.02)


def test_stream_ends_while_another_thread_waits_for_it(secure: Cluster) -> None:
    events = raftq.Client(secure.servers, ca=secure.ca).events()
    reader = threading.Thread(target=lambda: list(events))
    reader.start()
    time.sleep(0.2)
    events.close()
    reader.join(5)
    assert not reader.is_alive()


def test_write_with_stalled_handshake_is_not_applied(secure: Cluster, queue: str) -> None:
    async def submit(servers: str) -> None:
        async with raftq.aio.Client(servers, ca=secure.ca, timeout=1) as client:
            await client.submit(queue=queue, body="x")

    with socket.create_server(("127.0.0.1", 0)) as frozen:
        silent = f"127.0.0.1:{frozen.getsockname()[1]}"
        raftq.Client(f"{silent},{secure.servers}", ca=secure.ca).submit(queue=queue, body="x")
        with pytest.raises(raftq.Timeout, match=f"{silent} is slow"):
            raftq.Client(silent, ca=secure.ca, timeout=1).submit(queue=queue, body="x")
        with pytest.raises(raftq.Timeout, match=f"{silent} is slow"):
            asyncio.run(submit(silent))


def test_untrusted_certificate_raises_with_hint(secure: Cluster, other_ca: pathlib.Path) -> None:
    for client in (raftq.Client(https(secure)), raftq.Client(secure.servers, ca=other_ca)):
        with pytest.raises(raftq.Unreachable, match=UNTRUSTED):
            client.submit(body="x")
        with pytest.raises(raftq.Unreachable, match=UNTRUSTED):
            client.events()


def test_certificate_for_another_host_is_rejected(secure: Cluster, tmp_path: pathlib.Path) -> None:
    run_raftq("certs", "node", 9, "--ca", secure.ca.parent, "--host", "n9.example.org", "--out", tmp_path / "node9")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "node9/api.pem", tmp_path / "node9/api.key")

    def greet() -> None:
        with contextlib.suppress(OSError):  # Closing the socket stops the thread.
            while True:
                connection, _ = listening.accept()
                with connection, contextlib.suppress(ssl.SSLError):
                    context.wrap_socket(connection, server_side=True).close()

    with socket.create_server(("127.0.0.2", 0)) as listening:
        threading.Thread(target=greet, daemon=True).start()
        client = raftq.Client(f"127.0.0.2:{listening.getsockname()[1]}", ca=secure.ca)
        with pytest.raises(raftq.Unreachable, match=r"not for 127\.0\.0\.2; ask by a name that it has"):
            client.queues()
        listening.shutdown(socket.SHUT_RDWR)


def test_tls_on_only_one_side_fails(secure: Cluster, cluster: Cluster) -> None:
    with pytest.raises(raftq.TlsRequired, match="https://"):
        raftq.Client(secure.servers).queues()
    with pytest.raises(raftq.Unreachable, match="does not speak TLS"):
        raftq.Client(cluster.servers, ca=secure.ca).queues()


def test_proxy_with_older_tls_version_is_accepted(secure: Cluster) -> None:
    client = raftq.Client(secure.servers, ca=secure.ca)
    assert client._nodes.security.context
    client._nodes.security.context.maximum_version = ssl.TLSVersion.TLSv1_2
    client.queues()


def test_ca_file_with_old_and_new_ca_is_accepted(secure: Cluster, other_ca: pathlib.Path, tmp_path: pathlib.Path) -> None:
    both = tmp_path / "both.pem"
    both.write_bytes(other_ca.read_bytes() + secure.ca.read_bytes())
    raftq.Client(secure.servers, ca=both).queues()


def test_tls_applies_to_all_servers_or_none(other_ca: pathlib.Path, tmp_path: pathlib.Path) -> None:
    assert NodeSelector("a:1, b:2").named == "a:1,b:2"
    assert NodeSelector("a:1, b:2", other_ca).named == "https://a:1,https://b:2"
    assert NodeSelector(["https://a:1/", "b:2"]).named == "https://a:1,https://b:2"
    assert NodeSelector("http://a:1,b:2", other_ca).named == "a:1,b:2"

    with pytest.raises(ValueError, match="use the same scheme"):
        NodeSelector("http://a:1,https://b:2")
    with pytest.raises(ValueError, match="No such file"):
        NodeSelector("a:1", tmp_path / "none.pem")
    (tmp_path / "empty.pem").touch()
    with pytest.raises(ValueError, match=r"use the cluster's api-ca\.pem"):
        NodeSelector("a:1", tmp_path / "empty.pem")


def test_submit_without_tls_is_rejected_every_time(secure: Cluster) -> None:
    """The rejection closes the connection. A write that reused the connection would have an unknown outcome."""
    with raftq.Client(secure.servers) as client:
        for _ in range(3):
            with pytest.raises(raftq.TlsRequired):
                client.submit(body="x")
