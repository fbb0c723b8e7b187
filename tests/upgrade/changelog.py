"""Checks that a page changes its program only as the changelog says."""

import re

from page import Failure

QUOTATION = re.compile(r"(?:^> .*\n)+", re.MULTILINE)


def plain(markdown: str) -> str:
    """Returns the words on one line, without emphasis and without the targets of links."""
    return " ".join(re.sub(r"\[([^][]*)\]\([^)]*\)", r"\1", markdown).replace("**", "").split())


def breaking_changes(changelog: str) -> list[str]:
    """Returns the entries under "Breaking changes" of the newest release."""
    newest = changelog.split("\n## ")[1]
    section = newest.partition("\n### Breaking changes\n")[2].partition("\n### ")[0]
    return [plain(entry) for entry in re.findall(r"^- (.*\n(?:\n?  .*\n)*)", section, re.MULTILINE)]


def check_quotations(page: str, entries: list[str]) -> None:
    """Fails unless each quotation is from one entry, and a quotation stands between each edit and the last command."""
    for quotation in QUOTATION.findall(page):
        parts = plain(re.sub(r"^> ", "", quotation, flags=re.MULTILINE)).split("...")
        pattern = ".*".join(re.escape(part.strip()) for part in parts)
        if not any(re.search(pattern, entry) for entry in entries):
            raise Failure(f"no breaking change in the changelog says:\n{quotation}")
    for after_command in page.split("```console\n"):
        introduction, is_edit, edit = after_command.partition("```diff\n")
        if is_edit and not QUOTATION.search(introduction):
            raise Failure(f"this edit quotes no step of the changelog:\n{edit.partition('```')[0]}")
