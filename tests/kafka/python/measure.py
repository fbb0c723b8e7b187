"""measure.py [OLD]: stores the same 1 KiB records in three Waltz nodes and in a rival, and runs Speed.java.

The rival is a Kafka broker, or three nodes of the program OLD.
"""

import random
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from confluent_kafka import Producer
from servers import JAVA, TIMEOUT, Node, Site, brokers, cluster, real_kafka

# Only the older half is read, because a node has the newest 256 MiB in its cache.
RECORDS = 500_000
STEP = 50_000
VALUES = [random.randbytes(512).hex() for _ in range(STEP)]


def filled_waltz(site: Site) -> list[Node]:
    nodes = cluster(site, 3, 1)
    for _ in range(RECORDS // STEP):
        nodes[0].append("default", " ".join(VALUES))
    return nodes


def filled_kafka(site: Site) -> str:
    kafka = real_kafka(site, 1, JAVA)
    # The batch size is the default of Kafka's own producer.
    producer = Producer({"bootstrap.servers": kafka, "batch.size": 16384, "enable.idempotence": True, "log_level": 0})
    for _ in range(RECORDS // STEP):
        for value in VALUES:
            producer.produce("default", value)
        assert producer.flush(TIMEOUT) == 0
    return kafka


with (
    TemporaryDirectory() as directory,
    TemporaryDirectory() as other_directory,
    Site(Path(directory)) as site,
    Site(Path(other_directory), *sys.argv[1:]) as other,
):
    nodes = filled_waltz(site)
    rival = brokers(filled_waltz(other)) if sys.argv[1:] else filled_kafka(other)
    http = nodes[0].http.split(":")[1]
    subprocess.run([*JAVA, "Speed", brokers(nodes), rival, http, str(RECORDS // 2)], check=True, timeout=1800)
