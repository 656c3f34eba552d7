"""The response parser: compared with `h11` on generated responses, and in the calls and streams of both clients."""

from __future__ import annotations

import asyncio
import random
import socket
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Any

import pytest

import raftq
from raftq import aio
from raftq._wire.http11 import HEAD_MAX, Response, ResponseParser
from raftq.errors import BadAnswer

OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"transfer-encoding: chunked\r\n\r\n"
FRAMINGS: dict[str, Callable[[bytes], bytes]] = {
    "close": lambda body: b"\r\n" + body,
    "length": lambda body: b"content-length: %d\r\n\r\n%b" % (len(body), body),
    "chunks": lambda body: b"Transfer-Encoding: Chunked\r\n\r\n%x\r\n%b\r\n0\r\nx: y\r\n\r\n" % (len(body), body),
}


def generate(rng: random.Random) -> bytes:
    parts = [bytes(rng.choices(b"0a;\r\n\xff", k=rng.randint(1, 40))) for _ in range(rng.randrange(4))]
    body = b"".join(parts)
    status = rng.choice([b"200 OK", b"200 ", b"200", b"204 No Content", b"304 Same", b"503 No \xe9"])
    headers = rng.sample([b"X-A:1", b"x-a: \t2 ", b"X-A: b\r\n\tc:d", b"empty:", b"Connection: x, Close"], rng.randrange(4))

    if rng.random() < 0.5:
        headers += [b"Content-Length: %03d" % len(body)] * rng.randint(1, 2)
    if rng.random() < 0.5:
        headers.append(rng.choice([b"transfer-encoding: chunked", b"Transfer-Encoding:CHUNKED"]))
        body = b"".join(rng.choice([b"%x", b"%04X", b'%x;a="b"']) % len(part) + b"\r\n" + part + b"\r\n" for part in parts)
        body += rng.choice([b"0\r\n", b"00;a\r\n"]) + b"trailer: 1\r\n" * rng.randrange(3) + b"\r\n"

    interim = b"HTTP/1.1 103 Early Hints\r\nx-a: early\r\n\r\n" * rng.randrange(3)
    lines = [rng.choice([b"HTTP/1.1 ", b"HTTP/1.0 "]) + status, *headers, b"", body]
    return interim + rng.choice([b"\r\n", b"\n"]).join(lines)


def parse(method: bytes, data: bytes, step: int) -> Response | None:
    parser = ResponseParser(method + b" /")
    for start in range(0, len(data), step):
        if response := parser.feed(data[start : start + step]):
            return response
    return parser.feed_eof()


def parse_with_h11(h11: Any, method: bytes, data: bytes) -> tuple[tuple[int, str, bytes] | None, bool]:
    """Returns the response unless it is incomplete, and whether the connection can be reused."""
    connection = h11.Connection(h11.CLIENT)
    connection.send(h11.Request(method=method, target="/", headers=[("host", "node")]))
    connection.send(h11.EndOfMessage())
    connection.receive_data(data)

    events = []
    try:
        while not isinstance(event := connection.next_event(), h11.EndOfMessage):
            events.append(event)
            if event is h11.NEED_DATA:
                connection.receive_data(b"")
    except h11.RemoteProtocolError:
        return None, False

    (head,) = (event for event in events if isinstance(event, h11.Response))
    header = ", ".join(value.decode() for name, value in head.headers if name == b"x-a")
    body = b"".join(event.data for event in events if isinstance(event, h11.Data))
    return (head.status_code, header, body), connection.their_state is h11.DONE and not any(connection.trailing_data)


def test_generated_responses_whole_or_truncated_parse_as_in_h11() -> None:
    h11 = pytest.importorskip("h11", reason="the tools include h11 only for Python 3.11 and later")
    for seed in range(500):
        rng = random.Random(seed)
        method = rng.choice([b"GET", b"POST", b"PUT", b"HEAD"])
        whole = generate(rng)

        for data in (whole, whole[:-1], whole[: rng.randrange(1, len(whole))]):
            expected, is_reusable = parse_with_h11(h11, method, data)
            assert expected or data != whole
            for step in (1, 7, len(data)):
                response = parse(method, data, step)
                assert (response and (response.status, response.headers.get("x-a", ""), response.body)) == expected, data
            assert (response is not None and not response.closes) == is_reusable, data


def test_invalid_framing_is_rejected() -> None:
    for data in (
        b"HTTP/1.1 2000 OK\r\n\r\n",
        OK + b"content-length: 1\r\ncontent-length: 2\r\n\r\nab",
        OK + b"content-length: -1\r\n\r\n",
        OK + b"transfer-encoding: gzip, chunked\r\n\r\n",
        OK + b"x" * HEAD_MAX,
        CHUNKED + b"-1\r\n",
        CHUNKED + b"1\r\nabc\r\n",
        CHUNKED + b"11" * HEAD_MAX,
    ):
        with pytest.raises(BadAnswer):
            ResponseParser().feed(data)


@contextmanager
def responding(response: bytes) -> Iterator[str]:
    """Serves one request, closes its connection, and yields the address."""

    def serve() -> None:
        with listener, listener.accept()[0] as connection:
            connection.recv(65536)
            connection.sendall(response)

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(60)
        pool.submit(serve)
        yield f"127.0.0.1:{listener.getsockname()[1]}"


def first_event(address: str) -> raftq.Event:
    with closing(raftq.Client(address).events("1.0")) as events:
        return next(events)


def first_async_event(address: str) -> raftq.Event:
    async def read() -> raftq.Event:
        return await aio.Client(address).events("1.0").__anext__()

    return asyncio.run(read())


@pytest.mark.parametrize("framing", FRAMINGS)
@pytest.mark.parametrize("read", [first_event, first_async_event])
def test_stream_with_any_framing_delivers_events_and_errors(framing: str, read: Callable[[str], raftq.Event]) -> None:
    with responding(OK + FRAMINGS[framing](b"id: 2.0\nevent: posted\ndata: {}\n\n")) as address:
        assert read(address) == ("2.0", "posted", {})

    rejection = b"HTTP/1.1 403 Forbidden\r\n" + FRAMINGS[framing](b'{"error":{"code":"forbidden","message":"no"}}')
    with responding(rejection) as address, pytest.raises(raftq.Forbidden):
        read(address)


@pytest.mark.parametrize("framing", FRAMINGS)
def test_call_with_any_framing_returns_the_body(framing: str) -> None:
    async def call(address: str) -> Any:
        async with aio.Client(address) as client:
            return await client.request("GET", "/v1/stats")

    response = OK + FRAMINGS[framing](b'{"jobs":1}')
    with responding(response) as address, raftq.Client(address) as client:
        assert client.request("GET", "/v1/stats") == {"jobs": 1}
    with responding(response) as address:
        assert asyncio.run(call(address)) == {"jobs": 1}
