"""Copies the manual to the folder in the first argument, in the form that Zensical needs.

The pages are written to be read in the repository, so they link to source files and use GitHub's Markdown. Each linked
source file or folder becomes a page of its own. The navigation follows the headings and lists of docs/README.md.
Adjacent code blocks in different languages become tabs.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
INDEX = ROOT / "docs/README.md"
PYTHON_MODULES = [
    "waltz",
    "waltz.testing",
    "waltz.django",
    "waltz.django.testing",
    "waltz.sqlalchemy",
    "waltz.eventsourcing",
    "waltz.opentelemetry",
    "waltz.prometheus",
]
RUST_CRATES = ["waltz_client", "waltz_sql"]
IMAGES = (".png", ".svg")
LANGUAGES = ["python", "java", "rust"]
# A code block, with the comment that may name its source. The groups are the language and the code.
CODE_BLOCK = re.compile(rf"^(?:<!--.*-->\n)?```({'|'.join(LANGUAGES)})\n((?:(?!```).*\n)*)```\n+", re.MULTILINE)
NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n\n"

Navigation = list[dict[str, "str | Navigation"]]


def resolve(folder: Path, link: str) -> Path:
    """Returns what a link leads to. As on GitHub, a folder stands for its README if it has one."""
    target = (folder / link).resolve()
    return target / "README.md" if (target / "README.md").is_file() else target


def site_path(source: Path) -> Path:
    path = source.relative_to(ROOT)
    # Zensical skips hidden folders, such as `.ci`.
    return path if path.suffix in (".md", *IMAGES) else Path(f"source/{path}.md".replace("/.", "/"))


def as_tabs(adjacent_blocks: re.Match[str]) -> str:
    """Removes the indentation of excerpts, and gives each language a tab if there are several."""
    blocks: dict[str, str] = {}
    for language, code in CODE_BLOCK.findall(adjacent_blocks[0]):
        blocks[language] = f"{blocks.get(language, '')}```{language}\n{textwrap.dedent(code)}```\n\n"
    if len(blocks) == 1:
        return "".join(blocks.values())
    shown = [language for language in LANGUAGES if language in blocks]
    return "".join(f'=== "{language.title()}"\n\n{textwrap.indent(blocks[language], "    ")}' for language in shown)


def convert(page: Path) -> tuple[str, list[Path]]:
    """Returns a page's text for the site, and the files that it links to. Exits if one of them is missing."""
    linked = []

    def redirect(link: re.Match[str]) -> str:
        target = resolve(page.parent, link[0])
        if not target.exists():
            sys.exit(f"error: {page.relative_to(ROOT)} links to {link[0]}, which does not exist")
        linked.append(target)
        return os.path.relpath(site_path(target), site_path(page).parent)

    # Odd parts are code blocks, except for those inside a list.
    parts = re.split(r"(?ms)(^```.*?^```$)", page.read_text("utf-8"))
    for at in range(0, len(parts), 2):
        prose = re.sub(r"(?<=\]\()(?!\w+://)[^)#\s]+", redirect, parts[at])
        # Python-Markdown needs four spaces for the blocks of a list item.
        parts[at] = re.sub(r"(?m)^ {2,3}(?=\S)", "    ", prose)
    text = "".join(parts).replace("```rust,ignore", "```rust")
    return re.sub(f"(?m)(?:{CODE_BLOCK.pattern})+", as_tabs, text), linked


def source_page(source: Path) -> str:
    """Returns a page that shows a file, or all of a folder's files."""
    names = subprocess.check_output(["git", "ls-files", "--", source], cwd=ROOT, text=True).splitlines()
    text = f"{NOT_SEARCHED}# `{source.relative_to(ROOT)}`\n"
    for file in [ROOT / name for name in names] if source.is_dir() else [source]:
        if source.is_dir():
            text += f"\n## `{file.relative_to(source)}`\n"
        text += f"\n`````{file.suffix[1:] or 'text'}\n{file.read_text('utf-8')}\n`````\n"
    return text


def copy_pages(pages: Path) -> None:
    """Copies everything that can be reached from the README."""
    unread = [ROOT / "README.md"]
    while unread:
        source = unread.pop()
        copy = pages / site_path(source)
        if copy.exists():
            continue
        copy.parent.mkdir(parents=True, exist_ok=True)
        if source.suffix == ".md":
            text, linked = convert(source)
            copy.write_text(text, "utf-8")
            unread += linked
        elif source.suffix in IMAGES:
            shutil.copy(source, copy)
        else:
            copy.write_text(source_page(source), "utf-8")


def write_api_pages(pages: Path) -> Navigation:
    (pages / "api").mkdir(exist_ok=True)
    python: Navigation = []
    for module in PYTHON_MODULES:
        (pages / f"api/{module}.md").write_text(f"# `{module}`\n\n::: {module}\n", "utf-8")
        python.append({module: f"api/{module}.md"})
    rust: Navigation = [{crate: f"api/rust/{crate}/index.html"} for crate in RUST_CRATES]
    return [{"Python": python}, {"Java": [{"waltz.client": "api/java/index.html"}]}, {"Rust": rust}]


def read_navigation() -> Navigation:
    open_sections: list[Navigation] = [[{"Home": [{"Waltz": "README.md"}, {"All pages": "docs/README.md"}]}]]
    for line in INDEX.read_text("utf-8").splitlines():
        if heading := re.match(r"#(#+) (.*)", line):
            section: Navigation = []
            del open_sections[len(heading[1]) :]
            open_sections[-1].append({heading[2]: section})
            open_sections.append(section)
        elif item := re.match(r"- \[(.*?)\]\((.*?)\)", line):
            open_sections[-1].append({item[1]: str(site_path(resolve(INDEX.parent, item[2])))})
    return open_sections[0]


def main(folder: Path) -> None:
    copy_pages(folder / "pages")
    navigation = [*read_navigation(), {"API": write_api_pages(folder / "pages")}]
    settings = Path(__file__).with_name("settings.yml").read_text("utf-8")
    (folder / "mkdocs.yml").write_text(f"{settings}nav: {json.dumps(navigation)}\n", "utf-8")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
