"""Clients, workers and boards on a cluster that requires tokens."""

from __future__ import annotations

import asyncio
import os
import pathlib
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from typing import NamedTuple

import pytest
from fake_node import Mock
from local_cluster import Cluster
from package import PACKAGE

import raftq
import raftq.aio
from raftq._transport.credentials import Credentials

TOKEN = "raftq_k3f9x2ab_secret"


class TokenCluster(NamedTuple):
    """A cluster that requires tokens, and two token files."""

    cluster: Cluster
    submitter: pathlib.Path
    worker: pathlib.Path

    @property
    def servers(self) -> str:
        return self.cluster.servers


@pytest.fixture(scope="module")
def token_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TokenCluster]:
    with Cluster(tmp_path_factory.mktemp("tokens"), 1, tls=True) as cluster:
        submitter = cluster.directory / "submitter"
        worker = cluster.directory / "worker"
        submitter.write_text(cluster.create_token("submitter", "submit,read", "--expires", "13d") + "\n")
        worker.write_text(cluster.create_token("worker", "work", "--expires", "15d") + "\n")
        cluster.administer("auth", "require", "--same-user")
        yield TokenCluster(cluster, submitter, worker)


@pytest.fixture(autouse=True)
def no_token_in_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("RAFTQ_CA", "RAFTQ_TOKEN", "RAFTQ_TOKEN_FILE"):
        monkeypatch.delenv(name, raising=False)


def test_submitter_and_worker_send_their_own_tokens(token_cluster: TokenCluster, queue: str) -> None:
    ca = token_cluster.cluster.ca
    with (
        raftq.Client(token_cluster.servers, ca=ca, token_file=token_cluster.submitter) as submitter,
        raftq.Client(token_cluster.servers, ca=ca, token=token_cluster.worker.read_text()) as worker_client,
    ):
        events = submitter.events()
        job = submitter.submit(queue=queue, body="x")

        with pytest.raises(raftq.Forbidden, match="role submit"):
            worker_client.submit(queue=queue, body="x")

        with worker_client.worker(queue) as worker:
            for task in worker:
                with task:
                    task.result = task.body
                worker.stop()

        assert job.wait(20).result == "x"
        assert next(event.kind for event in events if event.data.get("job") == job.id) == "posted"
        events.close()


def test_async_client_connects(token_cluster: TokenCluster) -> None:
    async def main() -> None:
        ca = token_cluster.cluster.ca
        async with raftq.aio.Client(token_cluster.servers, ca=ca, token_file=token_cluster.submitter) as client:
            job = await client.submit(sleep=0.01)
            await job.wait(20)
            async for event in client.events("0.0"):
                if event.data.get("job") == job.id:
                    break

        async with raftq.aio.Client(token_cluster.servers, ca=ca) as anonymous:
            with pytest.raises(raftq.Unauthorized):
                await anonymous.submit(sleep=0.01)

    asyncio.run(main())


def test_job_board_connects(token_cluster: TokenCluster, queue: str) -> None:
    pytest.importorskip("taskflow")
    from raftq.taskflow import RaftqJobBoard  # noqa: PLC0415

    conf = {
        "host": token_cluster.servers,
        "ca": str(token_cluster.cluster.ca),
        "token_file": str(token_cluster.submitter),
        "queue": queue,
    }
    board = RaftqJobBoard("board", conf)
    board.connect()
    board.post("a flow")
    assert board.job_count == 1
    board.close()


def test_functions_run_with_the_token_of_the_environment(token_cluster: TokenCluster, tmp_path: pathlib.Path) -> None:
    program = f"""
import raftq
client = raftq.Client("{token_cluster.servers}", ca="{token_cluster.cluster.ca}")

@client.task(queue="functions")
def greet(name):
    return "hello " + name
"""
    (tmp_path / "greeting.py").write_text(program)
    environment = {**os.environ, "PYTHONPATH": str(PACKAGE / "src"), "RAFTQ_TOKEN_FILE": str(token_cluster.worker)}
    command = [sys.executable, "-m", "raftq", "worker", "greeting"]

    with subprocess.Popen(command, cwd=tmp_path, env=environment, stderr=subprocess.PIPE, text=True) as worker:
        call = "import greeting; print(greeting.greet.delay('ann').get(timeout=20))"
        environment = {**environment, "RAFTQ_TOKEN_FILE": "", "RAFTQ_TOKEN": token_cluster.submitter.read_text()}
        submitter = subprocess.run(
            [sys.executable, "-c", call], cwd=tmp_path, env=environment, check=True, capture_output=True, text=True
        )
        worker.terminate()
        assert submitter.stdout == "hello ann\n"
        assert "WARNING" not in worker.communicate()[1]
    assert worker.returncode == 0


def test_expiring_token_warns_once(token_cluster: TokenCluster, caplog: pytest.LogCaptureFixture) -> None:
    for token in (token_cluster.worker, token_cluster.submitter):
        client = raftq.Client(token_cluster.servers, ca=token_cluster.cluster.ca, token_file=token)
        for _ in range(2):
            client.request("GET", "/v1/cluster")
    assert [record.message.split(" on ")[0] for record in caplog.records] == ["this token expires"]


def test_explicit_token_comes_first_then_the_file_then_the_variable(
    mock: Mock, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def shown(**options: str) -> str | None:
        raftq.Client(mock.address, **options).request("GET", "/v1/stats")  # type: ignore[arg-type]
        return mock.requests[-1].headers.get("authorization")

    assert shown() is None
    (tmp_path / "job").write_text("job")
    monkeypatch.setenv("RAFTQ_JOB_TOKEN_FILE", str(tmp_path / "job"))
    monkeypatch.setenv("RAFTQ_JOB_SERVER", mock.address)
    assert shown() == "Bearer job"
    monkeypatch.setenv("RAFTQ_TOKEN", "one")
    assert shown() == "Bearer one"
    (tmp_path / "token").write_text("two\n")
    monkeypatch.setenv("RAFTQ_TOKEN_FILE", str(tmp_path / "token"))
    assert shown() == "Bearer two"
    assert shown(token=TOKEN) == f"Bearer {TOKEN}"
    assert mock.requests[-1].headers["raftq-forward"] == "0"


@pytest.mark.parametrize("variable", ["RAFTQ_JOB_SERVER", "RAFTQ_SERVER"])
def test_job_credential_goes_only_to_its_cluster(variable: str, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "job").write_text("job")
    monkeypatch.setenv("RAFTQ_JOB_TOKEN_FILE", str(tmp_path / "job"))
    monkeypatch.setenv("RAFTQ_SERVER", "other:1")
    monkeypatch.setenv(variable, "a:1,https://b:2")

    tokens = [raftq.Client(servers).token for servers in ("b:2, a:1", "https://a:1", "a:1,other:1", "a:2")]

    assert tokens == ["job", "job", None, None]
    assert raftq.Client().token == ("job" if variable == "RAFTQ_SERVER" else None)


def test_invalid_token_is_not_echoed(tmp_path: pathlib.Path) -> None:
    with pytest.raises(
        ValueError, match=r"^invalid token in `token`: expected one word of printable ASCII; copy the token again$"
    ):
        raftq.Client("a:1", token=f"{TOKEN}\r\nhost: b")
    with pytest.raises(ValueError, match="No such file"):
        raftq.Client("a:1", token_file=tmp_path / "none")
    with pytest.raises(ValueError, match="either"):
        raftq.Client("a:1", token=TOKEN, token_file=tmp_path / "none")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_token_file_with_byte_order_mark_is_decoded(tmp_path: pathlib.Path, encoding: str) -> None:
    (tmp_path / "token").write_bytes(f"\ufeff{TOKEN}\r\n".encode(encoding))
    assert Credentials(None, tmp_path / "token").token == TOKEN


def test_file_that_was_replaced_is_read_again(mock: Mock, tmp_path: pathlib.Path) -> None:
    file = tmp_path / "token"
    file.write_text("one")
    client = raftq.Client(mock.address, token_file=file)

    for text, shown in [("one", "one"), ("two", "two"), ("", "two"), ("no token", "two"), ("three", "three")]:
        new = tmp_path / "new"
        new.write_text(text)
        new.replace(file)
        client.request("GET", "/v1/stats")
        assert mock.requests[-1].headers.get("authorization") == f"Bearer {shown}"


@pytest.mark.parametrize(
    ("of_directory", "of_file", "warnings"), [(0o755, 0o644, 1), (0o700, 0o644, 0), (0o755, 0o600, 0), (0o755, 0o640, 0)]
)
def test_world_readable_token_file_warns_once(
    of_directory: int, of_file: int, warnings: int, caplog: pytest.LogCaptureFixture
) -> None:
    # Other users can't traverse pytest's temporary directories.
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        file = pathlib.Path(directory, "token")
        file.write_text(TOKEN)
        file.chmod(of_file)
        file.parent.chmod(of_directory)

        for _ in range(2):
            raftq.Client("127.0.0.1:1", token_file=file)

    assert caplog.text.count(f"other users can read the token in {file}; run chmod go-rwx {file}") == warnings


def test_request_without_ca_names_the_library_settings(token_cluster: TokenCluster) -> None:
    with raftq.Client(token_cluster.servers) as client:
        for request in (client.queues, client.events):
            with pytest.raises(raftq.TlsRequired, match=r"RAFTQ_CA.*`ca`"):
                request()


def test_request_without_token_names_the_library_settings(token_cluster: TokenCluster) -> None:
    with raftq.Client(token_cluster.servers, ca=token_cluster.cluster.ca) as client:
        for request in (client.queues, client.events):
            with pytest.raises(raftq.Unauthorized, match=r"RAFTQ_TOKEN_FILE.*`token_file`") as raised:
                request()
            assert "raftq login" not in str(raised.value)
            assert raised.value.details == {"reason": "no_token"}


def test_request_with_invalid_token_keeps_the_diagnosis(token_cluster: TokenCluster) -> None:
    with (
        raftq.Client(token_cluster.servers, ca=token_cluster.cluster.ca, token=TOKEN) as client,
        pytest.raises(raftq.Unauthorized) as raised,
    ):
        client.queues()
    assert "`token_file`" not in str(raised.value)
