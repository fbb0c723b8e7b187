"""The Java client, which `Sweep.java` drives."""

import contextlib
import functools
import subprocess
from pathlib import Path

from logs import aged_log, backlog, new_log, stored
from measuring import Cost, children_time, processor_time, row, timed
from processes import Skipped, new_folder, new_path, node, program, run, start

JARS = Path(__file__).resolve().parents[3] / "bindings/target/dist"


class Java:
    """Runs Sweep.java. The threads of the just-in-time compiler are not counted."""

    def __init__(self) -> None:
        if (jar := next(JARS.glob("waltz-client-*[0-9].jar"), None)) is None:
            raise Skipped("needs the jar of `bindings/test build`")
        classes = new_folder()
        run(program("javac"), "-cp", jar, "-d", classes, Path(__file__).with_name("Sweep.java"))
        self.command = [program("java"), "-cp", f"{jar}:{classes}", "Sweep", node().address]
        flags = ["--enable-native-access=ALL-UNNAMED"]
        flags += ["-XX:-UseDynamicNumberOfCompilerThreads", "-Xms512m", "-Xmx512m", "-XX:+AlwaysPreTouch"]
        words = [self.command[0], *flags, *self.command[1:]]
        self.process = start(*words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.warm = set()

    def clock(self) -> float:
        compiling = 0
        for thread in Path(f"/proc/{self.process.pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                if "Compiler" in (thread / "comm").read_text():
                    compiling += int((thread / "schedstat").read_text().split()[0]) / 1e9
        return processor_time(self.process.pid) - compiling

    def ask(self, line: str) -> None:
        print(line, file=self.process.stdin, flush=True)
        if (answer := self.process.stdout.readline().strip()) != "ok":
            jvm.cache_clear()
            raise RuntimeError(answer or "the JVM has ended")

    def measure(self, work: str, log: str, count: int) -> Cost:
        self.ask(f"{work} {log} {count}")
        with timed(count, self.clock) as cost:
            self.ask("run")
        self.ask("close")
        return cost


jvm = functools.cache(Java)


@row("java-append-1", 2000, "rust-append-1", work="append-1")
@row("java-append-1000", 200_000, "rust-append-1000", work="append-1000")
@row("java-append-1000-locks8", 30_000, "java-append-1000", work="append-locks")
@row("java-append-1000-labels", 100_000, "java-append-1000", work="append-labels")
@row("java-append-1000-named", 10_000, "java-append-1000", work="append-named", log=lambda _: aged_log(), bound=4)
@row("java-submit-1000", 30_000, "java-append-1000", work="submit", bound=4)
@row("java-feed", 500_000, "rust-feed", work="feed", log=functools.partial(stored, "plain"))
@row("java-feed-fields", 200_000, "rust-feed-events", work="feed-fields", log=functools.partial(stored, "events"))
@row("java-feed-64k", 2000, "rust-feed-64k", work="feed", log=functools.partial(stored, "large"))
@row("java-apply", 500_000, "java-feed", work="apply", log=functools.partial(stored, "plain"))
@row("java-entity-long", 200_000, "rust-feed-events", work="entity", log=functools.partial(stored, "one-account"))
@row("java-worker", 10_000, "redis-worker", unit="job", work="worker", log=backlog)
@row("java-import", 50_000, "java-append-1000", work="import")
def java(count, work, log=lambda _: new_log()):
    if work not in jvm().warm:
        jvm().warm.add(work)
        jvm().measure(work, log(10 * count), 10 * count)
    return jvm().measure(work, log(count), count)


@row("jvm-start", 10, unit="start", lines="")
@row("java-start", 10, "jvm-start", unit="start", bound=None, lines="append-1 default 1\nrun\nclose\n")
def java_start(count, lines):
    """The yardstick starts an empty JVM, which loads no library and makes no connection."""
    command, script = jvm().command, new_path()
    script.write_text(lines)
    with timed(count, children_time) as cost:
        for _ in range(count):
            with script.open() as stdin:
                run(*command, stdin=stdin)
    return cost
