"""A FastAPI application whose routes and functions use psycopg's async pool."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI
from psycopg_pool import AsyncConnectionPool

import raftq

client = raftq.Client()
pool = AsyncConnectionPool(open=False, min_size=2, check=AsyncConnectionPool.check_connection)


@client.lifespan
async def database() -> AsyncIterator[None]:
    async with pool:
        yield


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    async with pool:
        yield


async def evaluate(sql: str, number: int) -> int:
    async with pool.connection() as connection:
        cursor = await connection.execute(sql, [number])
        return (await cursor.fetchone())[0]


@client.task(queue="web")
async def double(number: int) -> dict[str, int]:
    return {"value": await evaluate("SELECT 2 * %s", number), "process": os.getpid()}


app = FastAPI(lifespan=lifespan)


@app.get("/double-successor/{number}")
async def double_successor(number: int) -> dict[str, int]:
    pending = await double.adelay(await evaluate("SELECT 1 + %s", number))
    return await pending.aget(timeout=120)
