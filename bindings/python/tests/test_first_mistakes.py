"""The mistakes of a first service get messages that say what to write."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest

import waltz


@dataclass(frozen=True)
class Lent:
    member: str


@dataclass
class Copy(waltz.Entity[Lent]):
    kind = "copy"

    def apply(self, change: Lent) -> None:
        pass


def test_an_entity_without_a_kind_is_told_to_add_one(client):
    class Member(waltz.Entity):
        def apply(self, change):
            pass

    with pytest.raises(ValueError, match='Add `kind = "member"`'):
        client.entities(Member, 1)


def test_a_timer_without_a_time_is_told_to_choose_one(client):
    def lend(_, attachments):
        attachments.followed_by(waltz.Timer("overdue", "a"))

    with pytest.raises(TypeError, match=r"not a `Timer`.*`after`, `at`"):
        client.entities(Copy, 1).decide_with("a", lend)


def test_a_stored_answer_that_is_not_json_names_the_option(client):
    def lend(_):
        return [Lent("ada")], datetime.now(UTC)

    with pytest.raises(TypeError, match=r"`store_answer`.*plain JSON.*datetime"):
        client.entities(Copy, 1).decide("a", lend, request="lend/1", store_answer=True)


def test_a_new_field_without_a_default_is_told_to_get_one(cluster, client):
    client.entities(Copy, 1).decide("a", lambda _: ([Lent("ada")], None))

    @waltz.stored(name="Lent")
    @dataclass(frozen=True)
    class LentAtBranch:
        member: str
        branch: str | None

    @dataclass
    class NewerCopy(waltz.Entity[LentAtBranch]):
        kind = "copy"

        def apply(self, change: LentAtBranch) -> None:
            pass

    with waltz.connect(cluster) as newer, pytest.raises(waltz.Unreadable, match="give each new field a default"):
        newer.entities(NewerCopy, 1).read("a")


def test_the_clock_advances_by_a_timedelta(cluster, client):
    due = []
    client.worker("overdue")(lambda job: due.append(job.key))
    client.append(0, waltz.Timer("overdue", "a").after(timedelta(days=14)))
    cluster.advance_clock(timedelta(days=15))
    client.wait_for_jobs()
    assert due == ["a"]
