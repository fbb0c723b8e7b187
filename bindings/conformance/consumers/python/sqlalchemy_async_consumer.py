"""A consumer on `waltz.sqlalchemy.AsyncDatabase`. Its argument names the driver for PostgreSQL."""

import asyncio
import io
import logging
import os
import sys
from collections.abc import Awaitable
from typing import Any

from protocol import (
    POLL_INTERVAL,
    Request,
    Settings,
    Step,
    Submission,
    describe,
    emit,
    read_command,
    reply_to,
    steps_of,
)
from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session
from sqlalchemy_model import UNPREPARED, add_with_hook, count_of, enforce_foreign_keys, row_of, url_with_driver

import waltz
from waltz.sqlalchemy import AsyncDatabase

DRIVERS = {"postgresql": sys.argv[1], "mysql": "aiomysql", "sqlite": "aiosqlite"}
SUBMISSIONS: list[asyncio.Task[None]] = []
"""The event loop has only weak references to its tasks."""


async def wait_at(gate: str) -> None:
    emit("waiting", gate)
    while os.path.exists(gate):
        await asyncio.sleep(POLL_INTERVAL)


def call_raw_connection(session: Session, method: str) -> None:
    session.flush()
    getattr(session.connection().connection.dbapi_connection, method)()


async def perform(step: Step, transaction: waltz.Transaction, session: AsyncSession) -> None:
    match step.verb:
        case "insert":
            session.add(row_of(transaction, step.argument))
        case "insert_null":
            session.add(row_of(transaction, None))
        case "hook":
            add_with_hook(session.sync_session, transaction, step.argument)
        case "sql":
            await session.flush()
            await session.execute(text(step.argument))
        case "savepoints":
            async with session.begin_nested():
                session.add(row_of(transaction, "outer"))
                inner = await session.begin_nested()
                session.add(row_of(transaction, "inner"))
                await session.flush()
                await inner.rollback()
        case "commit":
            await session.commit()
        case "raw_commit" | "raw_rollback":
            await session.run_sync(call_raw_connection, step.verb.removeprefix("raw_"))
        case "wait":
            await wait_at(step.argument)
        case "sleep":
            await asyncio.sleep(int(step.argument))
        case "fail":
            raise RuntimeError("scripted failure")
        case _:
            raise ValueError(f"unknown verb {step.verb}")


async def apply(transaction: waltz.Transaction, session: AsyncSession) -> None:
    for step in steps_of(transaction):
        with step.handling_errors():
            await perform(step, transaction, session)


async def decide(client: waltz.AsyncClient, database: AsyncDatabase, request: Request) -> str:
    async def count_rows(decision: waltz.Decision) -> int:
        async with database.snapshot(decision) as session:
            await wait_at(request.gate)
            if request.query:
                await session.execute(text(request.query))
            return request.conclude(decision, (await session.scalars(count_of(request.partition))).one())

    return await outcome_of(client.submit(request.partition, count_rows))


async def read_copy(session: AsyncSession, statement: str) -> int:
    """SQLAlchemy leaves `COPY` to the driver. asyncpg takes only the query, and writes the statement itself."""
    connection = await session.connection()
    driver: Any = (await connection.get_raw_connection()).driver_connection
    if DRIVERS["postgresql"] == "asyncpg":
        output = io.BytesIO()
        await driver.copy_from_query(statement.removeprefix("COPY (").removesuffix(") TO STDOUT"), output=output)
        return int(output.getvalue())
    async with driver.cursor().copy(statement) as copy:
        return int(b"".join([block async for block in copy]))


async def perform_reads(submission: Submission, session: AsyncSession) -> int:
    value = 0
    for verb, argument in submission.each_read():
        match verb:
            case "sql":
                await session.execute(text(argument))
            case "query":
                value = (await session.scalars(text(argument))).one()
            case "cursor":
                value = await (await session.stream_scalars(text(argument))).one()
            case "copy":
                value = await read_copy(session, argument)
            case _:
                raise ValueError(f"unknown verb {verb}")
    return value


async def submit(client: waltz.AsyncClient, database: AsyncDatabase, name: str, submission: Submission) -> None:
    async def read(decision: waltz.Decision) -> int:
        async with database.snapshot(decision) as session:
            await wait_at(submission.gate)
            return submission.conclude(decision, await perform_reads(submission, session))

    outcome = await outcome_of(client.submit(submission.partition, read, timeout=submission.timeout))
    emit("outcome", f"{name} {outcome}")


async def outcome_of(call: Awaitable[waltz.Decided[int]]) -> str:
    try:
        return reply_to(await call)
    except Exception as error:
        return f"failed {describe(error)}"


async def answer(client: waltz.AsyncClient, database: AsyncDatabase, command: list[str]) -> object:
    match command:
        case ["mount", *partitions]:
            await client.set_partitions([int(partition) for partition in partitions])
        case ["unmount"]:
            await client.set_partitions([])
        case ["flush"]:
            await client.flush()
        case ["stall", partition]:
            return client.standstills.get(int(partition), "")
        case ["health"]:
            return client.health.problem or ""
        case ["pending"]:
            return client.pending
        case ["decide", partition, *arguments]:
            return await decide(client, database, Request(int(partition), *arguments))
        case ["submit", name, partition, *arguments]:
            submission = Submission(int(partition), *arguments)
            SUBMISSIONS.append(asyncio.create_task(submit(client, database, name, submission)))
        case _:
            raise ValueError(f"unknown command {command}")
    return ""


async def serve() -> None:
    settings = Settings(*read_command()[1:])
    arguments = {} if settings.prepares else UNPREPARED[DRIVERS["postgresql"]]
    engine = create_async_engine(url_with_driver(settings.url, DRIVERS), connect_args=arguments)
    enforce_foreign_keys(engine.sync_engine)
    database = AsyncDatabase(engine, apply, owned_tables=settings.tables, **settings.of_database())
    async with await waltz.connect_async(callbacks=database, **settings.of_client()) as client:
        emit("ok", "")
        while (command := await asyncio.to_thread(read_command)) != ["stop"]:
            emit("ok", await answer(client, database, command))
    await database.close()
    emit("ok", "")


logging.basicConfig()
asyncio.run(serve())
