"""aio_member.py BROKERS: the member of member.py with aiokafka. Without an offset it would start at the end."""

import asyncio
import os
import select
import sys
from collections.abc import Iterable
from contextlib import suppress

from aiokafka import AIOKafkaConsumer, ConsumerRebalanceListener, TopicPartition
from aiokafka.errors import KafkaError


def report(event: str, partition: int, offset: int, value: str = "-") -> None:
    os.write(1, f"{os.getpid()} {event} {partition} {offset} {value}\n".encode())


class Assignments(ConsumerRebalanceListener):
    def on_partitions_revoked(self, revoked: Iterable[TopicPartition]) -> None:
        pass

    def on_partitions_assigned(self, assigned: Iterable[TopicPartition]) -> None:
        for one in assigned:
            report("assigned", one.partition, -1)


async def main() -> None:
    member = AIOKafkaConsumer(
        bootstrap_servers=sys.argv[1],
        group_id="storm",
        enable_auto_commit=False,
        session_timeout_ms=2000,
        heartbeat_interval_ms=100,
    )
    member.subscribe(["default"], listener=Assignments())
    await member.start()
    # Standard input ends with the test.
    while not select.select([0], [], [], 0)[0]:
        with suppress(KafkaError):
            for partition, [record] in (await member.getmany(timeout_ms=200, max_records=1)).items():
                report("read", record.partition, record.offset, record.value.decode())
                if record.offset % 5 == 4:
                    await member.commit({partition: record.offset + 1})
                    report("committed", record.partition, record.offset + 1)


asyncio.run(main())
