"""A minimal HTTP/1.1 client for concurrent load. It needs less CPU time than threads with `http.client`."""

from __future__ import annotations

import asyncio
import json
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from .client import REQUEST_TIMEOUT_SECONDS, Json, Rejected


@dataclass
class Connection:
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    # Like the shipped clients, a connection numbers its idempotency keys in the form NAME/N.
    key_name: str = field(default_factory=lambda: uuid.uuid4().hex)
    requests: int = 0

    async def exchange(self, method: str, path: str, body: bytes, headers: Mapping[str, str]) -> tuple[int, bytes]:
        self.requests += 1
        lines = [f"{method} {path} HTTP/1.1", "host: 127.0.0.1", *(f"{name}: {value}" for name, value in headers.items())]
        if method != "GET":
            lines += ["content-type: application/json", f"content-length: {len(body)}"]
            lines += [f"idempotency-key: {self.key_name}/{self.requests}"]
        self.writer.write("\r\n".join([*lines, "", ""]).encode() + body)
        try:
            return await self.read_response()
        except asyncio.IncompleteReadError as error:
            raise ConnectionError(f"{method} {path}: the server closed the connection") from error

    async def read_response(self) -> tuple[int, bytes]:
        status_line, *lines = (await self.reader.readuntil(b"\r\n\r\n")).decode().lower().rstrip().split("\r\n")
        status = int(status_line.split()[1])
        headers = {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
        if headers.get("transfer-encoding") != "chunked":
            return status, await self.reader.readexactly(int(headers.get("content-length", 0)))
        chunks = []
        while size := int(await self.reader.readuntil(b"\r\n"), 16):
            chunks.append((await self.reader.readexactly(size + 2))[:-2])
        await self.reader.readuntil(b"\r\n")
        return status, b"".join(chunks)


class AsyncClient:
    """A pool of connections to a loopback port, which grows so that no request waits for another. It never retries."""

    def __init__(self, port: int, headers: Mapping[str, str] | None = None) -> None:
        self.port = port
        self.headers = {"raftq-timeout-ms": str(REQUEST_TIMEOUT_SECONDS * 1000), **(headers or {})}
        self.idle: list[Connection] = []

    async def send(self, method: str, path: str, body: Json | None = None) -> bytes:
        return await self.send_encoded(method, path, b"" if body is None else json.dumps(body).encode())

    async def send_encoded(self, method: str, path: str, encoded: bytes) -> bytes:
        connection = await self.take_connection()
        try:
            status, content = await connection.exchange(method, path, encoded, self.headers)
        except BaseException:
            connection.writer.close()
            raise
        self.idle.append(connection)
        if status not in (200, 206):
            raise Rejected(f"{method} {path}: {content.decode().strip()}")
        return content

    async def call(self, method: str, path: str, body: Json | None = None) -> Any:
        return json.loads(await self.send(method, path, body))

    async def take_connection(self) -> Connection:
        while self.idle:
            connection = self.idle.pop()
            if not connection.reader.at_eof():
                return connection
            connection.writer.close()
        return Connection(*await asyncio.open_connection("127.0.0.1", self.port))

    def close(self) -> None:
        while self.idle:
            self.idle.pop().writer.close()
