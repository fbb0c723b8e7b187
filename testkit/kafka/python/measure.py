"""Stores the same 1 KiB records in three Waltz nodes and in a Kafka broker, and runs Speed.java against both."""

import random
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from confluent_kafka import Producer
from servers import JAVA, TIMEOUT, Site, brokers, cluster, real_kafka

# Only the older half is read, because a node has the newest 256 MiB in its cache.
RECORDS = 500_000
STEP = 50_000

with TemporaryDirectory() as directory, Site(Path(directory)) as site:
    nodes, kafka = cluster(site, 3, 1), real_kafka(site, 1, JAVA)
    # The batch size is the default of Kafka's own producer.
    producer = Producer({"bootstrap.servers": kafka, "batch.size": 16384, "enable.idempotence": True, "log_level": 0})
    values = [random.randbytes(512).hex() for _ in range(STEP)]
    for _ in range(RECORDS // STEP):
        nodes[0].append("default", " ".join(values))
        for value in values:
            producer.produce("default", value)
        assert producer.flush(TIMEOUT) == 0
    http = nodes[0].http.split(":")[1]
    subprocess.run([*JAVA, "Speed", brokers(nodes), kafka, http, str(RECORDS // 2)], check=True, timeout=1800)
