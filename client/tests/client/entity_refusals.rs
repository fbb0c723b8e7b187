//! Tests that a call of entities is refused only for a reason that it would also meet alone, and what refusals cost.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use waltz_client::errors::{AppendError, EntityError, RefusedAppend};
use waltz_client::operator::NodeId;
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::{ClientConfig, DecideError, Entities, Entity, NoDatabase, Query};

use crate::combined::find;
use crate::entity_support::{
    Accounts, LATENCY, P, Runs, balance, change, config, distant, foreign_change, instance, start,
};

/// Counts its changes, which can be any JSON.
#[derive(Clone, Default)]
struct Document(usize);

impl Entity for Document {
    const KIND: &str = "account";
    type Change = Value;

    fn apply(&mut self, _: &Value) {
        self.0 += 1;
    }
}

fn nested(depth: usize) -> Value {
    (0..depth).fold(json!(0), |inner, _| Value::Array(vec![inner]))
}

#[tokio::test(start_paused = true)]
async fn apply_never_rejects_a_change_because_of_a_stale_state() {
    let (cluster, _client, near) = start().await;
    let far: Accounts = distant(&cluster).await.entities(1);
    assert_eq!(balance(&far, "a").await, Ok(0));
    for _ in 0..5 {
        change(&near, "a", 5).await.unwrap();
        assert_eq!(change(&far, "a", -5).await, Ok(()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_change_fails_alone_with_the_message_of_apply() {
    let (_cluster, _client, accounts) = start().await;
    let results = join_all([3, -5, 1, -4].map(|amount| change(&accounts, "a", amount))).await;
    let [Ok(()), Err(error @ EntityError::Rejected(reason)), Ok(()), Ok(())] = &results[..] else {
        panic!("{results:?}")
    };
    assert!(reason.contains("3 is overdrawn") && error.to_string().contains(reason), "{error}");
    assert!(!error.is_in_doubt());
    assert_eq!(balance(&accounts, "a").await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_change_that_is_too_deep_for_other_instances_is_not_appended() {
    /// This program can decode any depth, because it ignores the value.
    #[derive(Clone, Default)]
    struct Opaque<const DEPTH: usize>;

    impl<const DEPTH: usize> Serialize for Opaque<DEPTH> {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            nested(DEPTH).serialize(serializer)
        }
    }

    impl<'a, const DEPTH: usize> Deserialize<'a> for Opaque<DEPTH> {
        fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
            IgnoredAny::deserialize(deserializer).map(|_| Self)
        }
    }

    impl<const DEPTH: usize> Entity for Opaque<DEPTH> {
        const KIND: &str = "account";
        type Change = Self;

        fn apply(&mut self, _: &Self) {}
    }

    let (cluster, client, _) = start().await;
    for refused in [
        change(&client.entities::<Opaque<128>>(1), "a", Opaque).await,
        change(&client.entities::<Opaque<600>>(1), "a", Opaque).await,
    ] {
        let is_too_deep =
            matches!(&refused, Err(EntityError::Unwritable(it)) if it.contains("nested"));
        assert!(is_too_deep, "{refused:?}");
    }
    change(&client.entities::<Opaque<127>>(1), "a", Opaque).await.unwrap();
    change(&client.entities::<Document>(1), "a", json!("\"[".repeat(600))).await.unwrap();
    let documents = instance(&cluster).await.entities::<Document>(1);
    assert_eq!(documents.read("a", |document| document.0).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_repair_cures_a_history_that_is_too_deep_or_that_apply_rejects() {
    let (cluster, client, accounts) = start().await;
    change(&accounts, "a", 3).await.unwrap();
    for (data, cause) in [(nested(600), ""), (json!(-100), "is overdrawn")] {
        let id = client.append(P, foreign_change("a", data)).await.unwrap();
        for accounts in [&accounts, &instance(&cluster).await.entities(1)] {
            let blocked = balance(accounts, "a").await;
            assert!(
                matches!(&blocked, Err(EntityError::Unreadable { id: its, reason, .. }) if *its == id && reason.contains(cause)),
                "{blocked:?}"
            );
        }
        accounts.repair("a", id, vec![-1], "a mistake").await.unwrap();
    }
    assert_eq!(balance(&accounts, "a").await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_repair_cures_a_state_that_cannot_be_cloned() {
    #[derive(Default)]
    struct Fragile(Vec<i64>);

    impl Clone for Fragile {
        fn clone(&self) -> Self {
            assert!(!self.0.contains(&13), "13 can't be cloned");
            Self(self.0.clone())
        }
    }

    impl Entity for Fragile {
        const KIND: &str = "account";
        type Change = i64;

        fn apply(&mut self, number: &i64) {
            self.0.push(*number);
        }
    }

    let (_cluster, client, _) = start().await;
    let entities = client.entities::<Fragile>(1);
    change(&entities, "a", 1).await.unwrap();
    let id = client.append(P, foreign_change("a", 13)).await.unwrap();
    client.append(P, foreign_change("a", 2)).await.unwrap();
    let blocked = change(&entities, "a", 3).await;
    assert!(
        matches!(blocked, Err(EntityError::Unreadable { id: its, .. }) if its == id),
        "{blocked:?}"
    );
    entities.repair("a", id, vec![], "unlucky").await.unwrap();
    change(&entities, "a", 3).await.unwrap();
    assert_eq!(entities.read("a", |it| it.0.clone()).await, Ok(vec![1, 2, 3]));
}

#[tokio::test(start_paused = true)]
async fn a_round_over_the_record_limit_of_the_nodes_is_split() {
    let config = TestClusterConfig { max_record: 65_536, ..config() };
    let cluster = TestCluster::start_with(config).unwrap();
    let client = instance(&cluster).await;
    let documents = client.entities::<Document>(1);
    let add = |number| {
        let text = json!("x".repeat(if number == 100 { 70_000 } else { 1000 }));
        documents.decide("a", move |it| Ok::<_, Infallible>((vec![text.clone()], it.0)))
    };
    let mut results = join_all((0..=200).map(add)).await;
    let too_long = results.remove(100).unwrap_err().to_string();
    assert!(too_long.contains("65536"), "{too_long}");
    assert_eq!(results, Vec::from_iter((0..200).map(Ok)));
    let transactions = find(&client, Query::new().event("account")).await.len();
    assert!(transactions <= 12, "the decisions took {transactions} transactions");
}

#[tokio::test(start_paused = true)]
async fn the_runs_of_a_call_do_not_grow_with_the_refusals_beside_it() {
    #[derive(Clone, Default)]
    struct Gauge;

    impl Entity for Gauge {
        const KIND: &str = "gauge";
        type Change = f64;

        fn apply(&mut self, level: &f64) {
            // Unlike `panic!`, this prints no backtrace for each of thousands of calls.
            if *level < 0.0 {
                std::panic::resume_unwind(Box::new("the level is negative"));
            }
        }
    }

    let (_cluster, client, _) = start().await;
    let gauges: Entities<Gauge> = client.entities(1);
    // Calls take turns: one reads or sets a level, and the next is unwritable or rejected by `apply`.
    for (good, bad) in [(None, f64::NAN), (None, -1.0), (Some(1.0), -1.0)] {
        for callers in [20, 200, 2000] {
            let runs = Runs::default();
            let call = |number| {
                let (runs, level) = (runs.clone(), if number % 2 == 0 { good } else { Some(bad) });
                gauges.decide("a", move |_| {
                    runs.add();
                    Ok::<_, Infallible>((Vec::from_iter(level), ()))
                })
            };
            let results = join_all((0..callers).map(call)).await;
            assert!(results.chunks(2).all(|pair| matches!(pair, [Ok(()), Err(_)])), "{results:?}");
            let runs = runs.count();
            assert!(runs <= 2 * callers, "{callers} calls of {good:?} and {bad} ran {runs} times");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_beyond_max_pending_is_refused_at_once() {
    let cluster = TestCluster::start_with(config()).unwrap();
    let config = ClientConfig { max_pending: 8, ..cluster.client_config() };
    let accounts: Accounts =
        cluster.connect(config, NoDatabase::newest()).await.unwrap().entities(1);
    let began = Instant::now();
    let deposit = async |_| change(&accounts, "a", 1).await.map_err(|it| (it, began.elapsed()));
    let results = join_all((0..10).map(deposit)).await;
    assert!(results[..8].iter().all(Result::is_ok), "{results:?}");
    for result in &results[8..] {
        let refusal = AppendError::Refused(RefusedAppend::TooManyPending(8));
        assert_eq!(*result, Err((refusal.into(), Duration::ZERO)));
    }
    change(&accounts, "a", 1).await.unwrap();
    assert_eq!(balance(&accounts, "a").await, Ok(9));
}

#[tokio::test(start_paused = true)]
async fn reads_and_refusals_beside_an_append_in_doubt_run_again() {
    let (cluster, _client, accounts) = start().await;
    change(&accounts, "a", 1).await.unwrap();
    let node = NodeId(1);
    let deposit = async {
        let result = change(&accounts, "a", 10).await;
        cluster.start_node(node);
        result
    };
    let read = balance(&accounts, "a");
    let withdrawal = accounts.decide("a", |it| Err::<(_, ()), _>(it.0));
    // The node stops after it has stored the append, and before the client hears of that.
    cluster.suspend_feeds();
    let crash = async {
        sleep(10 * LATENCY).await;
        cluster.stop_node(node).await;
        cluster.resume_feeds();
    };
    let (deposit, read, withdrawal, ()) = tokio::join!(deposit, read, withdrawal, crash);
    assert!(deposit.as_ref().is_err_and(EntityError::is_in_doubt), "{deposit:?}");
    assert_eq!((read, withdrawal), (Ok(11), Err(DecideError::Declined(11))));
}
