"""The handlers of the three workers. Each runs at least once, and what it appends is committed exactly once."""

import asyncio
import os
from urllib.request import Request, urlopen

import waltz


def call_provider(order: bytes, idempotency_key: str) -> str:
    """Charges a card and returns the receipt. The provider has to ignore a repeated key."""
    headers = {"Idempotency-Key": idempotency_key, "Content-Type": "application/json"}
    with urlopen(Request(os.environ["PROVIDER_URL"], order, headers), timeout=10) as response:
        return str(response.read(), "utf-8")


async def charge(job: waltz.Job) -> None:
    receipt = await asyncio.to_thread(call_provider, job.data, idempotency_key=job.id)
    job.append(job.data, event="charged", labels={"receipt": receipt})


def credit(job: waltz.Job) -> None:
    job.append(job.data, event="received")


def expire(job: waltz.Job) -> None:
    job.append(job.data, event="expired")
