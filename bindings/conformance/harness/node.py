"""Starts the node of a deployment."""

import os
from pathlib import Path

from waltz_testkit.nodes import Node


def start_node(folder: Path, partitions: int) -> Node:
    assert "WALTZ_TEST_PROGRAM" in os.environ, "WALTZ_TEST_PROGRAM must name the program `waltz`"
    return Node(os.environ["WALTZ_TEST_PROGRAM"], folder, f"--partitions={partitions}")
