//! Tests entities with a repair and with snapshots, and their read model.

use waltz_client::errors::EntityError;
use waltz_client::{AppendRequest, LockKind, PartitionId};
use waltz_sql::{ReadModel, SqlCallbacks};

use super::application::{Account, Booked, accounts, applied, book, connect, sqlite};
use super::read_model::Statements;
use super::sample::{OLDEST, client_of, finish_upgrade, for_each_sample, until};

#[test]
fn entities_have_their_states_and_their_layout() {
    for_each_sample(OLDEST, async |sample| {
        let node = sample.start(&[]);
        let client = client_of(&node, "accounts").await;
        let entities = accounts(&client);
        assert_eq!(book(&entities, "ada", 60).await, [10, 20, 30, 40, 50], "30 is from a repair");
        assert_eq!(book(&entities, "bo", 60).await, [-20]);
        assert_eq!(book(&entities, "cy", 4).await, [1, 2, 3]);
        assert_eq!(book(&accounts(&client), "ada", 70).await, [10, 20, 30, 40, 50, 60]);

        let spread = client.entities::<Account>(2).read("ada", |_| ()).await;
        assert!(matches!(spread, Err(EntityError::Layout { .. })), "{spread:?}");
    });
}

#[test]
fn a_tag_is_a_change_only_until_the_upgrade_from_0_1_5_is_finished() {
    for_each_sample([0, 1, 5], async |sample| {
        let node = sample.start(&[]);
        // A new instance books an amount, and then an event with the account's tag has 500 as its data.
        let book_and_tag = async |cents| {
            let client = client_of(&node, "accounts").await;
            let entries = book(&accounts(&client), "bo", cents).await;
            let event = AppendRequest::new(serde_json::to_vec(&Booked::new(500)).unwrap());
            let tagged = event.tag(LockKind::Append, &"account=bo".parse().unwrap());
            client.append(PartitionId(0), tagged).await.unwrap();
            client.close().await;
            entries
        };
        book_and_tag(1).await;
        finish_upgrade(&node);
        book_and_tag(2).await;
        let expected: &[i64] = match sample.release {
            [0, 1, 5] => &[-20, 1, 500, 2],
            _ => &[-20, 1, 2],
        };
        assert_eq!(book_and_tag(3).await, expected);
    });
}

#[test]
fn an_entity_whose_history_is_trimmed_loads_from_its_snapshot() {
    for_each_sample(OLDEST, async |sample| {
        let node = sample.start(&[]);
        let client = client_of(&node, "excluded").await;
        let without_snapshots = client.entities::<Account>(1).read("cy", |_| ()).await;
        assert!(without_snapshots.is_err(), "the history is trimmed");
        assert_eq!(book(&accounts(&client), "cy", 4).await, [1, 2, 3]);
    });
}

#[test]
fn a_snapshot_without_a_version_serves_other_code_if_the_history_is_trimmed() {
    for_each_sample([0, 2, 0], async |sample| {
        let node = sample.start(&[]);
        let client = client_of(&node, "unversioned").await;
        let without_snapshots = client.entities::<Account>(1).read("cy", |_| ()).await;
        assert!(without_snapshots.is_err(), "the history is trimmed");
        assert_eq!(book(&client.entities(1).with_snapshots(), "cy", 4).await, [1, 2, 3]);
    });
}

#[test]
fn a_read_model_passes_the_repair_that_it_has_applied() {
    for_each_sample([0, 1, 5], async |sample| {
        let node = sample.start(&[]);
        let pool = sqlite(sample.path("statements.sqlite")).await;
        let model = ReadModel::new(Statements { stalls_at: None });
        let callbacks = SqlCallbacks::new(pool.clone(), model);
        callbacks.migrate().await.unwrap();
        let service = connect(&node.address, "accounts", callbacks).await;
        until(async || applied(&pool).await.last().unwrap() == "cy 3").await;
        service.close().await;
        assert_eq!(
            applied(&pool).await,
            ["ada 10", "ada 20", "bo -20", "ada 30", "ada 40", "ada 50", "cy 1", "cy 2", "cy 3"]
        );
    });
}
