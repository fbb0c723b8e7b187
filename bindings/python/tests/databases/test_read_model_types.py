"""A database remembers the entity types of its read model, so that no deployment leaves rows out."""

import waltz

from .test_read_model import Account, Card, book, entries, rebuilt, record, serving

OLDER = waltz.ReadModel(Account, record)
NEWER = OLDER + waltz.ReadModel(Card, record)


def test_a_type_whose_changes_were_passed_needs_a_rebuild(cluster, store, new_store, until) -> None:
    with serving(cluster, store, OLDER) as client:
        accounts, cards = client.entities(Account, 1), client.entities(Card, 1)
        client.decide((cards["visa"], accounts["ada"]), lambda *_: ([[{"amount": 1}], [{"amount": 2}]], None))
        client.flush()
    with serving(cluster, store, NEWER) as client:
        until(lambda: 'the entity type "card", but its database has already passed' in (client.health.problem or ""))
    assert entries(store) == [("ada", 2)]
    assert sorted(rebuilt(cluster, new_store("sqlite"), NEWER)) == [("ada", 2), ("visa", 1)]


def test_an_older_instance_leaves_the_changes_of_a_new_type_to_a_newer_one(cluster, store, caplog, until) -> None:
    with serving(cluster, store, OLDER) as older:
        with serving(cluster, store, NEWER) as newer:
            newer.flush()
        book(older.entities(Card, 1), 1, "visa")
        book(older.entities(Account, 1), 2)
        until(lambda: 'has the entity type "card" has used this database' in caplog.text)
        assert entries(store) == []
        with serving(cluster, store, NEWER) as newer:
            newer.flush()
        older.flush()
    assert entries(store) == [("visa", 1), ("ada", 2)]


def test_the_row_of_a_type_keeps_its_format(cluster, new_store) -> None:
    """Never change these values, which 0.2.0 stores. An instance that missed the row would leave changes out."""
    store = new_store("sqlite")
    with serving(cluster, store, OLDER) as client:
        client.flush()
    assert (2034290442, 6039844028116566851) in store.execute("SELECT partition_id, next_id FROM waltz_marks")
