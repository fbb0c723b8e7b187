"""`waltz.eventsourcing` on a real node, with the test cases of the package `eventsourcing` itself."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest
from eventsourcing.dcb import tests as upstream
from eventsourcing.dcb.api import DCBAppendCondition, DCBEvent, DCBQuery, DCBQueryItem
from eventsourcing.dcb.application import DCBApplication
from eventsourcing.persistence import IntegrityError

import waltz
from waltz.eventsourcing import WaltzRecorder


def application(node):
    return DCBApplication({"PERSISTENCE_MODULE": "waltz.eventsourcing", "WALTZ_SERVER": node})


@pytest.fixture
def recorder(node):
    with application(node) as opened:
        yield opened.recorder


@pytest.mark.parametrize("case", ["_test_append_read", "_test_append_subscribe"])
def test_the_cases_of_the_package_pass(recorder, case):
    getattr(upstream.DCBRecorderTestCase(), case)(recorder)


def test_concurrent_writers_append_atomically_and_conflict_only_when_they_must(node, recorder):
    seats = DCBQuery([DCBQueryItem(types=["booked"], tags=["course"])])

    def book(writer):
        with application(node) as own:
            for number in range(10):
                # It shares a tag with all other writers, and matches none of their conditions.
                tags = ["course", f"{writer}/{number}"]
                own.recorder.append(
                    [DCBEvent("viewed", b"", tags)], DCBAppendCondition(DCBQuery([DCBQueryItem(tags=tags)]))
                )
            while (taken := len(list(response := own.recorder.read(seats)))) < 30:
                events = [DCBEvent(kind, str(taken).encode(), ["course"]) for kind in ("booked", "billed")]
                with contextlib.suppress(IntegrityError):
                    own.recorder.append(events, DCBAppendCondition(seats, response.head))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(book, range(4)))
    events = {one.position: one.event for one in recorder.read()}
    bills = [events[one.position + 1] for one in recorder.read(seats)]
    assert [(bill.type, int(bill.data)) for bill in bills] == [("billed", seat) for seat in range(30)]
    assert len(events) == 100


def test_a_read_of_many_tags_and_pages_ends_at_its_head(recorder):
    events = [DCBEvent("joined", b"", [f"student-{number % 1000}"]) for number in range(2500)]
    recorder.append(events)
    query = DCBQuery([DCBQueryItem(["joined"], event.tags) for event in events[:1000]])
    response = recorder.read(query)
    recorder.append(events[:1], DCBAppendCondition(query, response.head))
    assert ([one.event for one in response], response.head) == (events, 2500)


def test_stopping_a_subscription_ends_it(recorder):
    with recorder.subscribe() as subscription, ThreadPoolExecutor(1) as pool:
        events = pool.submit(list, subscription)
        subscription.stop()
        assert events.result() == []


def test_the_records_of_waltz_are_not_events(client):
    def append_own_records(count):
        events = ["waltz-jobs", "waltz-checkpoint", "waltz-timer", waltz.ERASED] * count
        client.append_group(0, [waltz.Draft(b"\xff", event=event) for event in events])

    recorder, positions = WaltzRecorder(client), []
    for count in (1, 300, 1):
        append_own_records(count)
        positions.append(recorder.append([DCBEvent("joined", b"", [])]))
    append_own_records(1)

    assert [one.position for one in recorder.read()] == positions
    for limit in (1, 2, 3, 4):
        response = recorder.read(limit=limit)
        assert ([one.position for one in response], response.head) == (positions[:limit], positions[:limit][-1])
    with recorder.subscribe() as subscription:
        assert [next(subscription).position for _ in positions] == positions

    with pytest.raises(IntegrityError):
        recorder.append([DCBEvent("left", b"", [])], DCBAppendCondition(after=positions[0]))
    recorder.append([DCBEvent("left", b"", [])], DCBAppendCondition(after=positions[-1]))
