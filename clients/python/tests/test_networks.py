"""Proxies, names with several addresses, and certificate chains, with the blocking and the asyncio client."""

from __future__ import annotations

import asyncio
import contextlib
import json
import pathlib
import socket
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from conftest import eventually
from fake_node import Mock, redirect, refusal

import raftq
from raftq import aio
from raftq._transport import retry

SUBMITTED = (200, {"results": [{"ok": True, "id": 7, "existed": False}]})
NO_QUEUES: tuple[int, Any] = (200, {"queues": []})
EVENT = b'id: 10.0\nevent: posted\ndata: {"job":1}\n\n'
STREAM = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n%x\r\n%s\r\n" % (len(EVENT), EVENT)


def page(status: int, body: bytes = b"<html>proxy</html>", media_type: bytes = b"text/html") -> bytes:
    return b"HTTP/1.1 %d X\r\ncontent-type: %s\r\ncontent-length: %d\r\n\r\n%s" % (status, media_type, len(body), body)


FOREIGN = {
    "plain-404": page(404),
    "default-page": page(200),
    "error-string": page(403, b'{"error": "forbidden"}'),
    "numeric-code": page(404, b'{"error": {"code": 404, "message": "no route"}}'),
    "not-http": b"SSH-2.0-OpenSSH\r\n\r\n",
}
GATEWAY = {
    "502": page(502),
    "503-until-close": b"HTTP/1.0 503 Service Unavailable\r\n\r\nno server is available",
    "504-json": page(504, b'{"error": "upstream timed out"}'),
}


class Caller:
    """Runs one call of either client to completion."""

    def __init__(self, flavor: str) -> None:
        self._is_async = flavor == "asyncio"

    def __call__(self, servers: str, action: Callable[[Any], Any], **settings: Any) -> Any:
        async def run() -> Any:
            async with aio.Client(servers, **settings) as client:
                return await action(client)

        if self._is_async:
            return asyncio.run(run())
        with raftq.Client(servers, **settings) as client:
            return action(client)

    def first_event(self, servers: str) -> Any:
        if self._is_async:
            return self(servers, lambda client: client.events("1.0").__anext__())
        with contextlib.closing(raftq.Client(servers).events("1.0")) as events:
            return next(events)

    def wait(self, servers: str) -> Any:
        return self(servers, lambda client: (aio.Job if self._is_async else raftq.Job)(client, 7).wait(60))


@pytest.fixture(params=["blocking", "asyncio"])
def call(request: pytest.FixtureRequest) -> Caller:
    return Caller(request.param)


Serve = Callable[..., str]


@pytest.fixture
def serve() -> Iterator[Serve]:
    """Starts a server that sends one reply per connection, without reading the whole request. The last reply repeats."""
    listeners: list[socket.socket] = []

    def run(listener: socket.socket, replies: list[bytes], tls: ssl.SSLContext | None) -> None:
        with contextlib.suppress(OSError):  # Closing the listener stops the thread.
            while True:
                accepted = listener.accept()[0]
                with contextlib.suppress(OSError), tls.wrap_socket(accepted, server_side=True) if tls else accepted as connection:
                    connection.recv(65536)
                    connection.sendall(replies.pop(0) if len(replies) > 1 else replies[0])

    def start(*replies: bytes, tls: ssl.SSLContext | None = None) -> str:
        listeners.append(socket.create_server(("127.0.0.1", 0)))
        threading.Thread(target=run, args=(listeners[-1], list(replies), tls), daemon=True).start()
        return f"127.0.0.1:{listeners[-1].getsockname()[1]}"

    yield start
    for listener in listeners:
        listener.shutdown(socket.SHUT_RDWR)
        listener.close()


@pytest.fixture
def name_for(monkeypatch: pytest.MonkeyPatch) -> Callable[..., str]:
    """Returns a function that makes a name resolve to the given `127.0.0.1:PORT` addresses, in order."""
    lookup = socket.getaddrinfo

    def define(*addresses: str) -> str:
        def resolve(host: str, *arguments: Any, **options: Any) -> list[Any]:
            if host != "cluster.test" or options.get("flags", 0) & socket.AI_NUMERICHOST:
                return lookup(host, *arguments, **options)
            return [lookup("127.0.0.1", address.split(":")[1], type=socket.SOCK_STREAM)[0] for address in addresses]

        monkeypatch.setattr(socket, "getaddrinfo", resolve)
        return "cluster.test:7401"

    return define


@pytest.fixture
def silent() -> Iterator[str]:
    """An address at which connections hang, because its backlog is full."""
    with socket.create_server(("127.0.0.1", 0), backlog=0) as listener, socket.create_connection(listener.getsockname()):
        yield f"127.0.0.1:{listener.getsockname()[1]}"


@pytest.fixture
def frozen() -> Iterator[str]:
    """An address that accepts connections and never responds."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"127.0.0.1:{listener.getsockname()[1]}"


def submit(client: Any) -> Any:
    return client.submit(body="x")


def queues(client: Any) -> Any:
    return client.queues()


@pytest.mark.parametrize("error", GATEWAY.values(), ids=GATEWAY)
def test_wait_and_stream_through_gateway_errors_continue(call: Caller, serve: Serve, error: bytes) -> None:
    job = {"id": 7, "version": 1, "status": "running", "ops": [{"result": 42}]}
    running = page(200, json.dumps({"jobs": []}).encode())
    settled = page(200, json.dumps({"jobs": [{**job, "status": "success"}]}).encode())
    assert call.wait(serve(error, running, error, error, settled)).result == 42
    assert call.first_event(serve(error, STREAM)).id == "10.0"


@pytest.mark.parametrize("reply", FOREIGN.values(), ids=FOREIGN)
def test_foreign_response_moves_to_the_next_address(call: Caller, serve: Serve, mock: Mock, reply: bytes) -> None:
    proxy = serve(reply)
    mock.answers = [SUBMITTED, NO_QUEUES]
    assert call(f"{proxy},{mock.address}", submit).id == 7
    assert call(f"{proxy},{mock.address}", queues) == []
    assert call.first_event(f"{proxy},{serve(STREAM)}").id == "10.0"


def test_foreign_response_from_every_address_fails_with_that_response(call: Caller, serve: Serve) -> None:
    servers = f"{serve(page(404))},{serve(page(404))}"
    with pytest.raises(raftq.BadAnswer, match="status 404"):
        call(servers, submit)
    with pytest.raises(raftq.BadAnswer, match="status 404"):
        call.first_event(servers)


def test_foreign_response_during_an_election_keeps_trying_the_node(call: Caller, serve: Serve, mock: Mock) -> None:
    mock.answers = [refusal("no_leader"), None, refusal("no_leader"), SUBMITTED]
    assert call(f"{serve(page(404))},{mock.address}", submit).id == 7
    assert len({request.key for request in mock.requests}) == 1


def test_foreign_response_at_the_leaders_address_uses_forwarding(call: Caller, serve: Serve, mock: Mock) -> None:
    leader = serve(page(404))
    mock.otherwise = lambda request: SUBMITTED if request.headers.get("raftq-forward") == "1" else redirect(leader)
    assert call(mock.address, submit).id == 7


def test_deadline_after_a_foreign_server_error_leaves_the_write_unknown(call: Caller, serve: Serve, mock: Mock) -> None:
    mock.otherwise = lambda _: refusal("no_leader")
    with pytest.raises(raftq.OutcomeUnknown):
        call(f"{serve(page(524))},{mock.address}", submit, timeout=0.5)


def test_foreign_413_before_the_body_is_read_is_too_large(serve: Serve) -> None:
    with pytest.raises(raftq.TooLarge, match="proxy"):
        raftq.Client(serve(page(413))).submit(body="x" * 7_000_000)


def test_foreign_413_after_a_lost_response_leaves_the_write_unknown(call: Caller, serve: Serve) -> None:
    with pytest.raises(raftq.OutcomeUnknown):
        call(serve(page(502), page(413)), submit)


def test_foreign_413_for_a_merged_batch_fails_only_the_large_job(mock: Mock) -> None:
    async def submit_together() -> list[Any]:
        async with aio.Client(mock.address) as client:
            return await asyncio.gather(*(client.submit(body=body) for body in ("a", "b", "x" * 2000)), return_exceptions=True)

    mock.otherwise = lambda request: (413, "too large") if int(request.headers["content-length"]) > 1000 else SUBMITTED
    assert [type(outcome) for outcome in asyncio.run(submit_together())] == [aio.Job, aio.Job, raftq.TooLarge]
    assert max(len(request.body.get("jobs", ())) for request in mock.requests) > 1


def test_name_with_many_silent_addresses_reaches_the_last(call: Caller, name_for: Serve, silent: str, mock: Mock) -> None:
    mock.answers = [SUBMITTED]
    assert call(name_for(*[silent] * 15, mock.address), submit).id == 7


def test_name_with_broken_addresses_reaches_the_node(
    call: Caller, name_for: Serve, serve: Serve, frozen: str, mock: Mock
) -> None:
    with Mock() as stopped_node:
        closed_address = stopped_node.address
    mock.otherwise = lambda _: NO_QUEUES
    assert call(name_for(frozen, closed_address, serve(page(404)), serve(page(502)), mock.address), queues) == []
    assert call.first_event(name_for(closed_address, serve(page(404)), serve(STREAM))).id == "10.0"


class NameServer:
    """Resolves every name to the loopback address while `responds` is set."""

    def __init__(self) -> None:
        self._lookup = socket.getaddrinfo
        self.responds = threading.Event()
        self.error: OSError | None = None
        self.asked: list[str] = []

    def __call__(self, host: str, *arguments: Any, **options: Any) -> list[Any]:
        if options.get("flags", 0) & socket.AI_NUMERICHOST:
            return self._lookup(host, *arguments, **options)
        self.asked.append(host)
        self.responds.wait()
        if self.error:
            raise self.error
        return self._lookup("127.0.0.1", *arguments, **options)


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    server = NameServer()
    monkeypatch.setattr(socket, "getaddrinfo", server)
    yield server
    server.responds.set()


@pytest.mark.parametrize("fault", ["hangs", "fails"])
@pytest.mark.parametrize("flavor", [raftq.Client, aio.Client], ids=["blocking", "asyncio"])
def test_broken_lookup_uses_last_known_addresses(names: NameServer, serve: Serve, flavor: Any, fault: str) -> None:
    client = flavor(serve(page(200, b'{"queues": []}')).replace("127.0.0.1", "cluster.test"))

    def reconnect() -> Any:
        return asyncio.run(client.queues()) if flavor is aio.Client else client.queues()

    names.responds.set()
    assert reconnect() == []
    if fault == "hangs":
        names.responds.clear()
    else:
        names.error = socket.gaierror(socket.EAI_AGAIN, "the name server is down")
    assert [reconnect(), reconnect()] == [[], []]
    if fault == "hangs":
        eventually(lambda: len(names.asked) == 2)


def test_slow_first_lookup_gets_the_whole_timeout(call: Caller, names: NameServer, mock: Mock, monkeypatch: Any) -> None:
    on_failure = retry.RetryState.on_failure

    def respond_after_failure(state: Any, failure: retry.TransportFailure) -> float:
        pause = on_failure(state, failure)
        names.responds.set()
        return pause

    monkeypatch.setattr(retry.RetryState, "on_failure", respond_after_failure)
    mock.answers = [NO_QUEUES]
    assert call(mock.address.replace("127.0.0.1", "cluster.test"), queues, timeout=60) == []


def test_unknown_name_is_unreachable(call: Caller, names: NameServer) -> None:
    names.error = socket.gaierror(socket.EAI_NONAME, "no such name")
    names.responds.set()
    with pytest.raises(raftq.Unreachable, match="no such name"):
        call("cluster.test:7401", submit, timeout=0.3)


def test_only_silent_address_is_unreachable(call: Caller, silent: str) -> None:
    with pytest.raises(raftq.Unreachable, match="the connection timed out"):
        call(silent, submit, timeout=0.5)


def test_ca_file_with_only_an_intermediate_is_accepted(call: Caller, serve: Serve, tmp_path: pathlib.Path) -> None:
    def issue(name: str, *options: str) -> None:
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]
        command = ["openssl", "req", "-x509", *key, "-subj", f"/CN={name}", "-out", f"{name}.pem", *options]
        subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)

    issue("root")
    issue("intermediate", "-CA", "root.pem", "-CAkey", "root.key")
    issue("node", "-CA", "intermediate.pem", "-CAkey", "intermediate.key", "-addext", "subjectAltName=IP:127.0.0.1")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "node.pem", tmp_path / "node.key")
    assert call(serve(page(200, b'{"queues": []}'), tls=tls), queues, ca=tmp_path / "intermediate.pem") == []
