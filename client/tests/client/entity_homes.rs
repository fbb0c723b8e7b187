//! Tests that no release moves an entity to another partition unnoticed, whatever its `home` is.

use futures_util::future::join_all;
use waltz_client::errors::EntityError;
use waltz_client::legacy::Batch;
use waltz_client::planted::ClientBug;
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, Client, DecideError, Entities, Entity, Home, LockId, LockKind, NoDatabase,
    PartitionId, Partitions, Planted, Query, partition_of,
};

use crate::entity_support::{P, instance};

/// Of four partitions, each show has another one.
const SHOWS: [&str; 3] = ["tosca", "aida", "salome"];

#[derive(Clone, Default)]
struct Seat {
    is_sold: bool,
}

impl Entity for Seat {
    const KIND: &str = "seat";
    const HOME: Home = Home::Before("/");
    type Change = bool;

    fn apply(&mut self, is_sold: &bool) {
        self.is_sold = *is_sold;
    }
}

/// Declares the seats of another release.
macro_rules! release {
    ($name:ident, $home:item) => {
        #[derive(Clone, Default)]
        struct $name(Seat);

        impl Entity for $name {
            const KIND: &str = "seat";
            type Change = bool;
            $home

            fn apply(&mut self, is_sold: &bool) {
                self.0.apply(is_sold);
            }
        }

        impl AsRef<Seat> for $name {
            fn as_ref(&self) -> &Seat {
                &self.0
            }
        }
    };
}

// The homes of all releases agree for the first show, whose seat is the layout's example.
release!(Moved, const HOME: Home = Home::Constant("tosca"););
release!(
    Computed,
    fn home(key: &str) -> &str {
        Seat::home(key)
    }
);
release!(
    ComputedAndMoved,
    fn home(_: &str) -> &str {
        "tosca"
    }
);

impl AsRef<Self> for Seat {
    fn as_ref(&self) -> &Self {
        self
    }
}

trait Release: Entity<Change = bool> + AsRef<Seat> {}
impl<E: Entity<Change = bool> + AsRef<Seat>> Release for E {}

async fn start() -> (TestCluster, Client) {
    let cluster = TestCluster::with_partitions(4);
    let client = instance(&cluster).await;
    (cluster, client)
}

fn nine_seats() -> impl Iterator<Item = String> {
    SHOWS.into_iter().flat_map(|show| (1..=3).map(move |seat| format!("{show}/{seat}")))
}

/// Returns whether the seat was free.
async fn sell<E: Release>(seats: &Entities<E>, key: &str) -> Result<bool, EntityError> {
    let sale = |seat: &E| if seat.as_ref().is_sold { Err(()) } else { Ok((vec![true], ())) };
    match seats.decide(key, sale).await {
        Ok(()) => Ok(true),
        Err(DecideError::Declined(())) => Ok(false),
        Err(DecideError::Failed(error)) => Err(error),
    }
}

/// Tries to sell the nine seats. Returns how many were sold, and the refusals.
async fn sell_all<E: Release>(seats: Entities<E>) -> (usize, Vec<String>) {
    let (mut sold, mut refusals) = (0, Vec::new());
    for key in nine_seats() {
        match sell(&seats, &key).await {
            Ok(was_free) => sold += usize::from(was_free),
            Err(error @ EntityError::Layout { .. }) => refusals.push(error.to_string()),
            Err(error) => panic!("{error}"),
        }
    }
    (sold, refusals)
}

#[track_caller]
fn assert_refused((sold, refusals): (usize, Vec<String>), count: usize, text: &str) {
    assert_eq!((sold, refusals.len()), (0, count), "{refusals:?}");
    assert!(refusals.iter().all(|refusal| refusal.contains(text)), "{refusals:?}");
}

async fn places(client: &Client) -> usize {
    let claims = client.history(P, &Query::new().event("waltz-claim")).await.unwrap().transactions;
    claims.iter().filter(|claim| claim.label("partition").is_some()).count()
}

fn lock(key: &str) -> LockId {
    LockId::keyed("seat", key.as_bytes())
}

fn sale(key: &str) -> AppendRequest {
    let request = AppendRequest::new(Batch::new().push(0, "true").clone()).event("seat");
    request.append_lock(lock(key)).label("key.0", key)
}

/// Appends the layout record as 0.1.5 does.
async fn record_as_0_1_5(client: &Client) {
    let layout = AppendRequest::new(Batch::new()).event("waltz-layout");
    let layout = layout.append_lock(LockId::keyed("waltz-layout", b"seat")).label("kind", "seat");
    let layout = layout.label("partitions", "4").label("key", "tosca/1").label("home", "tosca");
    client.append(P, layout).await.unwrap();
}

async fn sell_as_0_1_5(client: &Client, key: &str) {
    client.append(partition_of(Seat::home(key), 4), sale(key)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_recorded_home_refuses_any_other_and_needs_no_places() {
    let (_cluster, client) = start().await;
    assert_eq!(sell_all(client.entities::<Seat>(4)).await, (9, vec![]));
    let recorded = r#"records their home as the part before "/""#;
    assert_refused(sell_all(client.entities::<Moved>(4)).await, 9, recorded);
    assert_refused(sell_all(client.entities::<ComputedAndMoved>(4)).await, 6, recorded);
    assert!(sell(&client.entities::<ComputedAndMoved>(4), "aida/4").await.is_err());
    assert_eq!(sell_all(client.entities::<Computed>(4)).await, (0, vec![]));
    assert_eq!(sell(&client.entities::<Computed>(4), "aida/4").await, Ok(true));
    assert_eq!(places(&client).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_changed_function_sells_no_seat_again() {
    let (_cluster, client) = start().await;
    assert_eq!(sell_all(client.entities::<Computed>(4)).await, (9, vec![]));
    let moved = "in partition p3, and that entity is in partition";
    assert_refused(sell_all(client.entities::<ComputedAndMoved>(4)).await, 6, moved);
    assert_refused(sell_all(client.entities::<Moved>(4)).await, 6, moved);
    assert_eq!(sell_all(client.entities::<Seat>(4)).await, (0, vec![]));
    assert_eq!(places(&client).await, 9);
}

#[tokio::test(start_paused = true)]
async fn the_histories_of_0_1_5_stay_where_they_are() {
    let (_cluster, client) = start().await;
    record_as_0_1_5(&client).await;
    for key in nine_seats() {
        sell_as_0_1_5(&client, &key).await;
    }
    assert_refused(sell_all(client.entities::<Moved>(4)).await, 6, "there changes it");
    assert_eq!(sell_all(client.entities::<Seat>(4)).await, (0, vec![]));
    assert_eq!(sell_all(client.entities::<Computed>(4)).await, (0, vec![]));
    assert_eq!(places(&client).await, 0);

    let planted = Planted::bug(ClientBug::EntitySearchesOnlyPlace);
    assert_eq!(sell_all(client.entities::<Moved>(4).planted(planted)).await.0, 6);
}

/// Two releases try to sell the same new seats at once. Returns how many sales succeed.
async fn race(planted: Planted) -> usize {
    let (cluster, client) = start().await;
    let old = client.entities::<Computed>(4).planted(planted);
    let new = instance(&cluster).await.entities::<ComputedAndMoved>(4).planted(planted);
    for key in ["tosca/1", "aida/0"] {
        assert_eq!(sell(&old, key).await, Ok(true));
    }
    assert_eq!(sell(&new, "tosca/2").await, Ok(true));
    let mut sold = 0;
    for key in ["aida/1", "aida/2", "aida/3"] {
        let sales = <[_; 2]>::from(tokio::join!(sell(&old, key), sell(&new, key)));
        assert!(sales.iter().all(|it| matches!(it, Ok(true) | Err(EntityError::Layout { .. }))));
        sold += sales.iter().flatten().count();
    }
    sold
}

#[tokio::test(start_paused = true)]
async fn of_two_releases_that_create_a_key_at_once_only_one_does() {
    assert_eq!(race(Planted::NONE).await, 3);
    assert_eq!(race(Planted::bug(ClientBug::EntityLeavesNoPlace)).await, 6);
}

#[tokio::test(start_paused = true)]
async fn a_cached_empty_entity_is_refused_once_it_exists_elsewhere_and_fails_alone() {
    let (_cluster, client) = start().await;
    let (old, new) = (client.entities::<Computed>(4), client.entities::<ComputedAndMoved>(4));
    assert_eq!(sell(&old, "tosca/1").await, Ok(true));
    assert_eq!(new.read("aida/1", |seat| seat.0.is_sold).await, Ok(false));
    assert_eq!(sell(&old, "aida/1").await, Ok(true));
    assert!(new.read("aida/1", |_| ()).await.is_err());
    let sales = join_all(["aida/2", "aida/1", "aida/3"].map(|key| sell(&new, key))).await;
    assert_eq!(Vec::from_iter(sales.into_iter().map(Result::ok)), [Some(true), None, Some(true)]);
}

#[tokio::test(start_paused = true)]
async fn a_tag_in_another_partition_is_no_history() {
    let (_cluster, client) = start().await;
    record_as_0_1_5(&client).await;
    let tagged = AppendRequest::new("true").tag(LockKind::Append, &"seat=aida/1".parse().unwrap());
    for _ in 0..20 {
        client.append(partition_of("tosca", 4), tagged.clone()).await.unwrap();
        client.append(partition_of("salome", 4), tagged.clone()).await.unwrap();
    }
    assert_eq!(sell(&client.entities::<Seat>(4), "aida/1").await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn an_instance_without_partition_0_records_layouts_and_places_too() {
    let (cluster, client) = start().await;
    let config = cluster.client_config().partitions(Partitions::from_iter([PartitionId(3)]));
    let partial = cluster.connect(config, NoDatabase::newest()).await.unwrap();
    assert_eq!(sell_all(partial.entities::<ComputedAndMoved>(4)).await, (9, vec![]));
    assert_eq!(places(&client).await, 9);
    assert_refused(sell_all(client.entities::<Seat>(4)).await, 6, "is in partition p3");
}

#[tokio::test(start_paused = true)]
async fn a_home_is_not_recorded_for_more_old_entities_than_were_checked() {
    let (_cluster, client) = start().await;
    // Version 0.1.1 recorded no layout. The sample ends before the last seat, which is in the wrong partition.
    let keys = (0..10_000).map(|number| format!("tosca/{}", number % 10)).chain(["aida/1".into()]);
    let appends = keys.map(|key| client.append(partition_of("tosca", 4), sale(&key)));
    assert!(join_all(appends).await.iter().all(Result::is_ok));
    let seats = client.entities::<Seat>(4);
    assert_eq!(sell(&seats, "tosca/10").await, Ok(true));
    assert!(matches!(sell(&seats, "aida/1").await, Err(EntityError::Layout { .. })));
}

#[tokio::test(start_paused = true)]
async fn with_one_partition_any_home_will_do() {
    let (_cluster, client) = start().await;
    assert_eq!(sell(&client.entities::<Computed>(1), "aida/1").await, Ok(true));
    assert_eq!(sell_all(client.entities::<Moved>(1)).await, (8, vec![]));
    assert_eq!(places(&client).await, 0);
}
