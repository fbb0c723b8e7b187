"""Draws the charts in docs/charts from the benchmarks' output, which is in the text files beside them.

After a measurement, replace its text file and run this script. With `--check`, it only fails if a chart is outdated.
"""

import argparse
import math
import re
import sys
from dataclasses import dataclass
from html import escape
from pathlib import Path

FOLDER = Path(__file__).resolve().parents[2] / "docs/charts"
LIGHT_GREY, GREY, ORANGE, LIGHT_BLUE, BLUE = "#c4c9d0", "#6b7480", "#e69f00", "#56b4e9", "#0b5cad"
GREEN = "#009e73"
WIDTH, MARGIN, HEADER_HEIGHT, LINE_HEIGHT, CHARACTER_WIDTH = 800, 16, 66, 17, 7

# Maps a benchmark's name for a series to its label and colour.
Legend = dict[str, tuple[str, str]]
Row = dict[str, str]

WAYS: Legend = {
    "outbox": ("outbox, one server", LIGHT_GREY),
    "quorum": ("outbox, replicated", GREY),
    "entities": ("Waltz, entities", GREEN),
    "trials": ("Waltz, trials", BLUE),
    "waltz": ("Waltz, no trials", LIGHT_BLUE),
}
SPIKES: Legend = {
    "capacity": ("capacity", GREY),
    "during 2x": ("at twice the capacity", LIGHT_BLUE),
    "during 5x": ("at five times the capacity", BLUE),
}
BROKERS: Legend = {
    "waltz": ("Waltz", BLUE),
    "kafka-synced": ("Kafka, synced", GREY),
    "kafka": ("Kafka, defaults", ORANGE),
    "bare": ("bare server", LIGHT_GREY),
}
LOADS = {
    "1x1": "1 caller",
    "2x8": "2 processes of 8 callers",
    "hot": "16 callers on one row",
    "8x1": "8 processes of 1 caller",
}
STACKS = {
    "Python": "Python with psycopg",
    "Django": "Django",
    "Java": "Java with JDBC",
    "Spring": "Spring with JdbcTemplate",
    "Rust": "Rust with sqlx",
}
CONDITIONS = {"writer": "Beside a second writer", "distant": "With the database 1 ms away"}
BOTTLENECKS = {"pool": "Limited by the connection pool", "hot": "Limited by one lock", "trials": "Limited by trials"}


@dataclass(frozen=True)
class Panel:
    """The bars of one workload. `labels` has a text for each measured series, which begins with the bar's value."""

    title: str
    labels: Row


def value_of(label: str) -> float:
    return float(label.split()[0].replace(",", ""))


def read_tables(name: str) -> list[Row]:
    """Returns the rows of all Markdown tables in a file. Rates lose their unit and their ratio in brackets.

    A row lacks the columns in which it has a dash.
    """
    rows = []
    for table in re.findall(r"(?m)(?:^\|.*\n)+", (FOLDER / name).read_text("utf-8")):
        lines = re.sub(r"/s\b| \([\d.]+\)", "", table).splitlines()
        head, _, *body = [[cell.strip() for cell in line.strip("|").split("|")] for line in lines]
        rows += [{title: cell for title, cell in zip(head, cells, strict=True) if cell != "-"} for cells in body]
    return rows


def read_kafka() -> list[Panel]:
    workloads: dict[str, Row] = {}
    for workload, result in re.findall(r"(.* in flight) (.*)", (FOLDER / "kafka.txt").read_text("utf-8")):
        broker, rate, *latency = result.split()
        title = " ".join(workload.split()).replace(" 1 clients", " 1 client")
        workloads.setdefault(title, {})[broker] = f"{rate} (p50 {latency[0]}, p99 {latency[1]} ms)" if latency else rate
    return [Panel(title, labels) for title, labels in workloads.items()]


def text(x: float, y: float, content: str, size: int = 12, weight: str = "normal") -> str:
    return f'<text x="{x:.0f}" y="{y + 11:.0f}" font-size="{size}" font-weight="{weight}">{escape(content)}</text>'


def bar(x: float, y: float, width: float, colour: str) -> str:
    return f'<rect x="{x:.0f}" y="{y:.0f}" width="{width:.1f}" height="14" fill="{colour}"/>'


def measured(legend: Legend, panels: list[Panel]) -> Legend:
    return {series: style for series, style in legend.items() if any(series in panel.labels for panel in panels)}


def fitting_scale(panels: list[Panel], legend: Legend, width: float) -> float:
    """Returns the most pixels per unit at which each bar and its label fit the width."""
    labels = [panel.labels[series] for panel in panels for series in legend if series in panel.labels]
    return min((width - MARGIN - CHARACTER_WIDTH * len(label)) / max(value_of(label), 1) for label in labels)


def draw_panel(panel: Panel, legend: Legend, x: float, y: float, scale: float) -> list[str]:
    shapes = [text(x, y, panel.title)]
    for series, (_, colour) in measured(legend, [panel]).items():
        y += LINE_HEIGHT
        length = value_of(panel.labels[series]) * scale
        shapes += [bar(x, y, length, colour), text(x + length + 4, y, panel.labels[series])]
    return shapes


def draw(title: str, legend: Legend, sections: dict[str, list[Panel]], columns: int, shared_scale: bool = True) -> str:
    """Returns an SVG with a grid of panels under each section's heading. All bars start at zero.

    With `shared_scale`, the panels of a section have the same scale.
    """
    all_panels = [panel for panels in sections.values() for panel in panels]
    shapes = [text(MARGIN, MARGIN, title, 15, "bold")]
    x = MARGIN
    for label, colour in measured(legend, all_panels).values():
        shapes += [bar(x, 40, 14, colour), text(x + 19, 40, label)]
        x += 34 + CHARACTER_WIDTH * len(label)

    width = (WIDTH - MARGIN) / columns
    y = HEADER_HEIGHT
    for heading, panels in sections.items():
        if not panels:
            sys.exit(f"error: the output lacks the rows for the section {heading!r} of the chart {title!r}")
        if heading:
            shapes.append(text(MARGIN, y, heading, 13, "bold"))
            y += LINE_HEIGHT
        height = (len(measured(legend, panels)) + 2) * LINE_HEIGHT
        for at, panel in enumerate(panels):
            scale = fitting_scale(panels if shared_scale else [panel], legend, width)
            shapes += draw_panel(panel, legend, MARGIN + at % columns * width, y + at // columns * height, scale)
        y += math.ceil(len(panels) / columns) * height

    size = f'width="{WIDTH}" height="{y}"'
    opening = f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {WIDTH} {y}" font-family="sans-serif">'
    # The white background keeps the text readable on a dark page.
    return "\n".join([opening, f"<title>{escape(title)}</title>", f'<rect {size} fill="#fff"/>', *shapes, "</svg>\n"])


def draw_charts() -> dict[str, str]:
    stacks: dict[str, list[Panel]] = {}
    for row in read_tables("service.txt"):
        stacks.setdefault(STACKS[row["stack"]], []).append(Panel(LOADS[row["load"]], row))
    conditions: dict[str, list[Panel]] = {heading: [] for heading in CONDITIONS.values()}
    for row in read_tables("conditions.txt"):
        load, condition = row["load"].split(", ")
        conditions[CONDITIONS[condition]].append(Panel(LOADS[load], row))
    bottlenecks: dict[str, list[Panel]] = {heading: [] for heading in BOTTLENECKS.values()}
    for row in read_tables("overload.txt"):
        bottlenecks[BOTTLENECKS[row["case"]]].append(Panel(row["stack"], row))

    python = {"": stacks[STACKS["Python"]]}
    kafka_title = "Appends a second (each workload has its own scale)"
    return {
        "readme.svg": draw("Transfers a second: Python and PostgreSQL, all on two cores", WAYS, python, columns=2),
        "service.svg": draw("Transfers a second (each stack has its own scale)", WAYS, stacks, columns=4),
        "conditions.svg": draw(
            "Transfers a second in Python (each row has its own scale)", WAYS, conditions, columns=4
        ),
        "overload.svg": draw(
            "Commits a second under overload (each row has its own scale)", SPIKES, bottlenecks, columns=3
        ),
        "kafka.svg": draw(kafka_title, BROKERS, {"": read_kafka()}, columns=2, shared_scale=False),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true")
    only_checks = parser.parse_args().check
    for name, chart in draw_charts().items():
        file = FOLDER / name
        if not only_checks:
            file.write_text(chart, "utf-8")
        elif not file.exists() or file.read_text("utf-8") != chart:
            sys.exit(f"error: docs/charts/{name} does not match its data; run python3 .ci/site/charts.py")


if __name__ == "__main__":
    main()
