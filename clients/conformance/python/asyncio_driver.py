"""The partial conformance driver of `raftq.aio`. See ../README.md for the protocol."""

import asyncio
import json
import os
import sys

import raftq.aio
from driver import Json, describe_error, emit


async def call(client: raftq.aio.Client, request: Json) -> Json:
    match request["op"]:
        case "submit":
            job = await client.submit(**request["job"])
            return {"job": job.id, "existed": job.existed}
        case "get":
            return {"status": (await client.job(request["job"])).status}
        case "wait":
            job = await client.job(request["job"])
            return {"result": (await job.wait(request["timeout_ms"] / 1000)).result}
    raise ValueError(f"the driver lacks the op {request['op']}")


async def respond(client: raftq.aio.Client, request: Json) -> None:
    try:
        emit({"id": request["id"], "ok": await call(client, request)})
    except Exception as error:
        emit({"id": request["id"], "error": describe_error(error)})


async def main() -> None:
    client = raftq.aio.Client(timeout=int(os.environ["CONFORMANCE_TIMEOUT_MS"]) / 1000)
    calls = []
    while line := await asyncio.to_thread(sys.stdin.readline):
        calls.append(asyncio.create_task(respond(client, json.loads(line))))


if __name__ == "__main__":
    asyncio.run(main())
