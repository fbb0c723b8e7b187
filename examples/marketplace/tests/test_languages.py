"""The programs in Java and Rust share the log of the Python service."""

import os
import subprocess
from decimal import Decimal
from pathlib import Path

import pytest

from waltz_testkit.waiting import until

from .deployment import SOURCE, deploy
from .provider import Provider

JARS = f"{SOURCE.parents[1]}/bindings/target/dist/*"


def test_each_language_continues_the_work_of_the_others(tmp_path: Path, provider: Provider) -> None:
    program = os.environ.get("WALTZ_TEST_RUST_MARKETPLACE") or pytest.skip("`bindings/test` names the Rust program")
    with deploy(tmp_path) as site:
        rust = [program, "--node", site.node.address]
        options = "--enable-native-access=ALL-UNNAMED", "-XX:TieredStopAtLevel=1"
        java = ["java", *options, "-cp", JARS, str(SOURCE / "Marketplace.java")]

        def expect(command: list[str], answers: dict[str, str]) -> None:
            output = subprocess.check_output(command, input="\n".join(answers), env=site.variables, text=True)
            assert output.splitlines() == list(answers.values())

        def pay(id: str, card: str) -> object:
            return site.ok("PUT", f"/orders/{id}/payment", card=card, address="1 Main Street")["status"]

        site.start(SOURCE.parent)
        expect(rust, {"list lamp bo 12.5 5": "stock 5", "deposit ada d1 0.1": "balance 0.10"})
        assert site.ok("PUT", "/wallets/ada/deposits/d2", amount="0.2") == {"balance": "0.30"}
        assert site.ok("PUT", "/orders/python", buyer="ada", item="lamp", units=1)["due"] == "12.20"
        assert pay("python", "declined") == "refunded"

        # The first three requests of each program are repeats of those in other languages.
        repeats = {"list lamp bo 12.50 5": "stock 5", "deposit ada d1 0.10": "balance 0.30"}
        repeats |= {"checkout python ada lamp 1": "due 12.20"}
        expect(java, repeats | {"deposit ada d3 20": "balance 20.30", "checkout java ada lamp 2": "due 4.70"})
        assert pay("java", "flaky") == "paid"
        repeats = {"deposit ada d2 0.20": "balance 0.00", "deposit ada d3 20": "balance 0.00"}
        repeats |= {"checkout java ada lamp 2": "due 4.70"}
        expect(
            rust, repeats | {"checkout many bo lamp 4": "failed: not in stock", "checkout rust bo lamp 3": "due 12.50"}
        )
        assert pay("rust", "good") == "paid"

        assert site.ok("GET", "/listings/lamp")["stock"] == 0
        assert site.ok("GET", "/wallets/bo") == {"balance": "37.50"}
        assert provider.charges() == [("java", Decimal("4.70")), ("rust", Decimal("12.50"))]
        timers = site.waltz("worker", "jobs", "expire", "--log=marketplace", "--state=scheduled", "--json")
        assert all(f'"{id}"' in timers for id in ["python", "java", "rust"]), timers

        def page() -> list[tuple[str, str, str]]:
            return [(row["id"], row["total"], row["status"]) for row in site.ok("GET", "/buyers/ada/orders")]

        until(lambda: page() == [("java", "25.00", "paid"), ("python", "12.50", "refunded")], "the orders page")
