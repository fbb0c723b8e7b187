"""Runs the reports of docs/kafka.md as the page shows them. Only the ports differ."""

import re
import shlex

from servers import BUILT, HERE, QUICK_JAVA, WALTZ, Site, cluster, run, until


def test_the_reports_of_the_page(site: Site) -> None:
    [node] = cluster(site, 1, 1)
    page = (HERE.parents[2] / "docs/kafka.md").read_text("utf-8").split("## A report without code")[1]
    page = page.replace("127.0.0.1:9092", node.kafka).replace(":8083", f":{site.port()}")
    commands, sql, report, worker, export, exported = re.findall(r"```\w+\n(.*?)```", page, re.DOTALL)[:6]
    for command in commands.splitlines():
        run(WALTZ, *shlex.split(command)[1:], f"--server={node.listen}")

    (site.path / "worker.properties").write_text(worker)
    (site.path / "export.properties").write_text(export)
    (site.path / "plugins").symlink_to(BUILT / "plugins")
    connect = "org.apache.kafka.connect.cli.ConnectStandalone"
    site.spawn("connect", *QUICK_JAVA, connect, "worker.properties", "export.properties")

    (site.path / "report.sql").write_text(sql)
    local = ["rest.bind-address", "jobmanager.bind-host", "taskmanager.bind-host"]
    (site.path / "config.yaml").write_text("".join(f"{key}: 127.0.0.1\n" for key in local))
    jars = f"{BUILT}/flink/pyflink/lib/*:{BUILT}/flink/pyflink/opt/*"
    client = ["env", f"FLINK_CONF_DIR={site.path}", *QUICK_JAVA, "-cp", jars, "org.apache.flink.table.client.SqlClient"]
    assert report in run(*client, "--history", site.path / "history", "-f", site.path / "report.sql")
    until(lambda: len(site.lines("orders.txt")) == 4)
    assert sorted(site.lines("orders.txt")) == sorted(exported.splitlines())
