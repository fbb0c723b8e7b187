"""The native library works whichever thread has loaded it."""

import subprocess
import sys
from pathlib import Path

SCRIPT = """
import threading

def use():
    import waltz
    with waltz.testing.TestCluster(4) as cluster, waltz.connect(cluster) as client:
        print(client.append(waltz.partition_of("key", 4), "data"))

for _ in range(10):
    thread = threading.Thread(target=use)
    thread.start()
    thread.join()
"""


def test_the_library_outlives_the_thread_that_loaded_it(tmp_path: Path) -> None:
    ended = subprocess.run([sys.executable, "-c", SCRIPT], capture_output=True, text=True, timeout=120, cwd=tmp_path)
    assert (ended.returncode, ended.stdout.split()) == (0, ["0"] * 10), ended.stderr


def test_the_package_loads_with_lazy_imports() -> None:
    script = "import waltz\nwith waltz.testing.TestCluster() as log, waltz.connect(log) as it: it.append(0, 'x')"
    subprocess.run([sys.executable, "-P", "-X", "lazy_imports=all", "-c", script], check=True, timeout=300)
