//! Tests reading, changing and repairing entities without their code.

use std::cell::Cell;
use std::convert::Infallible;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use waltz_client::errors::{EntityError, FeedError};
use waltz_client::legacy::Batch;
use waltz_client::operator::OperatorRequest;
use waltz_client::operator::entities::{
    Appended, ChangeEntry, EntityId, InspectError, Inspector, KeyOptions, PageOptions, Write,
};
use waltz_client::planted::ClientBug;
use waltz_client::testing::TestCluster;
use waltz_client::workers::Timer;
use waltz_client::{
    AppendRequest, Client, ClientConfig, Entity, LockId, LockKind, Mark, NoDatabase, Planted,
    Query, Request, RequestName, TransactionId, partition_of,
};

use crate::combined::{self, event, find, tag};
use crate::entity_support::{
    Account, LATENCY, P, balance, bare_lock, change, distant, foreign_change, instance, start,
};
use crate::workers::SECOND;

#[derive(Clone, Default)]
struct Order;

impl Entity for Order {
    const KIND: &str = "order";
    type Change = String;

    fn apply(&mut self, _: &String) {}
}

fn account(key: &str) -> EntityId {
    EntityId::new("account", key)
}

fn write(entity: EntityId, version: Mark, changes: &[&str]) -> Write {
    let changes = changes.iter().map(|it| Bytes::copy_from_slice(it.as_bytes())).collect();
    Write { entity, version, changes }
}

fn claim(key: &str, lease: &str) -> AppendRequest {
    let request = AppendRequest::new(Batch::new()).event("waltz-claim").label("lease", lease);
    request.append_lock(LockId::keyed("account", key.as_bytes()))
}

async fn planted(cluster: &TestCluster, planted: Planted) -> Client {
    let config = ClientConfig { planted, ..cluster.client_config() };
    cluster.connect(config, NoDatabase::newest()).await.unwrap()
}

/// Reads all pages, through the text of their cursors.
async fn read(
    inspector: &Inspector,
    key: &str,
    mut options: PageOptions,
) -> (Mark, Vec<ChangeEntry>) {
    let mut entries = Vec::new();
    loop {
        let page = inspector.changes(&account(key), options).await.unwrap();
        assert!(page.entries.len() <= options.limit);
        entries.extend(page.entries);
        let Some(next) = page.next else { return (page.version, entries) };
        options.cursor = Some(next.to_string().parse().unwrap());
    }
}

fn amounts(entries: &[ChangeEntry]) -> Vec<i64> {
    entries.iter().flat_map(|entry| &entry.changes).map(|it| it.parse().unwrap()).collect()
}

/// Reads the account `a`, and withdraws 1 unless it is empty. Returns the version that it has read, and the new one.
async fn withdraw(inspector: &Inspector) -> Result<Option<[Mark; 2]>, InspectError> {
    let (version, entries) = read(inspector, "a", PageOptions::default()).await;
    match amounts(&entries).iter().sum::<i64>() > 0 {
        true => {
            let writes = [write(account("a"), version, &["-1"])];
            Ok(Some([version, inspector.append(&writes, None, None).await?.versions[0]]))
        }
        false => Ok(None),
    }
}

#[tokio::test(start_paused = true)]
async fn pages_have_an_entitys_own_changes_with_their_decisions_and_repairs() {
    let (_cluster, client, accounts) = start().await;
    let (inspector, orders) = (Inspector::new(&client), client.entities::<Order>(1));
    change(&accounts, "a", 100).await.unwrap();
    let all = ([accounts.entity("b"), accounts.entity("a")], orders.entity("17"));
    let checkout = client.decide(all, |_| {
        Ok::<_, Infallible>((([vec![20], vec![-15, -5]], vec!["placed".to_owned()]), ()))
    });
    checkout.request("checkout-17").await.unwrap();
    let broken = client.append(P, bare_lock("a", 7)).await.unwrap();
    let blocked = read(&inspector, "a", PageOptions::default()).await;
    assert_eq!((blocked.0, amounts(&blocked.1)), (broken.mark(), vec![100, -15, -5]));
    assert!(blocked.1[2].unreadable.as_ref().unwrap().contains("waltz entity repair"));
    let refused = inspector.append(&[write(account("a"), blocked.0, &["1"])], None, None).await;
    assert!(
        matches!(refused, Err(InspectError::Blocked { id, .. }) if id == broken),
        "{refused:?}"
    );

    let repaired = inspector.repair(&account("a"), broken, &["3".into()], "typo", None).await;
    let version = repaired.unwrap().versions[0];
    // None of these is a change of the entity.
    client.append(P, claim("a", "0")).await.unwrap();
    client.append(P, event("mail").tag(LockKind::Append, &tag("account=a"))).await.unwrap();
    let both = [accounts.entity("a"), accounts.entity("b")];
    client.decide(both, |_| Ok::<_, Infallible>(([vec![], vec![999]], ()))).await.unwrap();

    let (_, entries) = read(&inspector, "a", PageOptions::default()).await;
    assert_eq!(amounts(&entries), [100, -15, -5, 3]);
    assert_eq!(balance(&accounts, "a").await, Ok(83));
    assert_eq!(entries[1].others, [account("b"), EntityId::new("order", "17")]);
    let repair = entries[2].repair.as_ref().unwrap();
    assert_eq!((entries[2].id, repair.id.mark(), &*repair.reason), (broken, version, "typo"));
    assert_eq!(inspector.version(&account("a")).await, Ok(version));
    for (limit, newest_first) in [(1, false), (2, false), (1, true), (2, true), (9, true)] {
        let options = PageOptions { limit, newest_first, ..Default::default() };
        let (read_at, mut paged) = read(&inspector, "a", options).await;
        paged.sort_by_key(|entry| entry.id);
        assert_eq!((read_at, &paged), (version, &entries), "{options:?}");
    }

    let since = |after| PageOptions { after, ..Default::default() };
    assert_eq!(amounts(&read(&inspector, "a", since(entries[1].id.mark())).await.1), [3]);
    let outdated = inspector.changes(&account("a"), since(broken.mark())).await;
    assert_eq!(outdated, Err(InspectError::Repaired { replaced: broken, repair: repair.id }));
    let of_a_repair = inspector.repair(&account("a"), repair.id, &[], "again", None).await;
    assert_eq!(of_a_repair, Err(InspectError::NoSuchChange(account("a"), repair.id)));
}

/// Reads the changes 1 and 2 in two pages, between which the second is repaired and a third is appended.
async fn read_across_a_repair(bug: Planted) -> Vec<i64> {
    let (cluster, client, accounts) = start().await;
    let inspector = Inspector::new(&planted(&cluster, bug).await);
    change(&accounts, "a", 1).await.unwrap();
    let second = client.append(P, foreign_change("a", 2)).await.unwrap();
    let options = PageOptions { limit: 1, ..Default::default() };
    let first = inspector.changes(&account("a"), options).await.unwrap();
    inspector.repair(&account("a"), second, &["20".into()], "", Some(first.version)).await.unwrap();
    change(&accounts, "a", 3).await.unwrap();
    assert_eq!(balance(&accounts, "a").await, Ok(24));
    let (version, rest) =
        read(&inspector, "a", PageOptions { cursor: first.next, ..options }).await;
    assert_eq!(version, second.mark());
    let stale = inspector.append(&[write(account("a"), version, &["1"])], None, None).await;
    assert!(matches!(stale, Err(InspectError::Stale { .. })), "{stale:?}");
    amounts(&[first.entries, rest].concat())
}

#[tokio::test(start_paused = true)]
async fn all_pages_of_a_reading_show_the_version_of_the_first() {
    assert_eq!(read_across_a_repair(Planted::NONE).await, [1, 2]);
    let bug = Planted::bug(ClientBug::InspectorResolvesNewerRepair);
    assert_eq!(read_across_a_repair(bug).await, [1, 20]);
}

#[tokio::test(start_paused = true)]
async fn a_page_costs_the_same_in_a_longer_log_and_a_longer_history() {
    let mut costs = Vec::new();
    for (groups, own_in_group) in [(20, 10), (200, 1), (200, 10)] {
        let (cluster, client, accounts) = start().await;
        change(&accounts, "a", 1).await.unwrap();
        for _ in 0..groups {
            let others = (0..50).map(|_| foreign_change("b", 1)).reduce(AppendRequest::followed_by);
            client.append(P, others.unwrap()).await.unwrap();
            let own = (0..own_in_group).map(|_| client.append(P, foreign_change("a", 1)));
            join_all(own).await.into_iter().for_each(|appended| _ = appended.unwrap());
        }
        let inspector = Inspector::new(&client);
        inspector.version(&account("a")).await.unwrap();
        sleep(10 * SECOND).await;
        let before = cluster.traffic();
        for newest_first in [false, true] {
            let options = PageOptions { newest_first, limit: 50, ..Default::default() };
            let first = inspector.changes(&account("a"), options).await.unwrap();
            let options = PageOptions { cursor: first.next, ..options };
            assert_eq!(inspector.changes(&account("a"), options).await.unwrap().entries.len(), 50);
        }
        let after = cluster.traffic();
        costs.push((after.requests - before.requests, after.record_bytes - before.record_bytes));
    }
    let (requests, bytes) = costs[0];
    assert!(bytes > 0, "{costs:?}");
    assert!(costs.iter().all(|it| it.0 <= requests * 3 / 2 && it.1 <= bytes * 3 / 2), "{costs:?}");
}

#[tokio::test(start_paused = true)]
async fn a_page_counts_the_attachments_that_it_has_to_read() {
    let (_cluster, client, accounts) = combined::instance().await;
    for amount in 0..40 {
        let large = || AppendRequest::new(vec![0; 500_000]).event("scanned");
        combined::book(&accounts, amount, move |it| _ = it.followed_by(large())).await.unwrap();
    }
    let inspector = Inspector::new(&client);
    for newest_first in [false, true] {
        let options = PageOptions { newest_first, ..PageOptions::default() };
        let first = inspector.changes(&account("a"), options).await.unwrap();
        assert_eq!(first.entries.len(), 34);
        let mut all = amounts(&read(&inspector, "a", options).await.1);
        all.sort_unstable();
        assert_eq!(all, Vec::from_iter(0..40));
    }
}

#[tokio::test(start_paused = true)]
async fn each_key_is_listed_once_whatever_the_size_of_a_page() {
    let (_cluster, client, _) = start().await;
    let (inspector, accounts) = (Inspector::new(&client), client.entities::<Account>(2));
    let mut keys = Vec::from_iter((0..40).map(|number| format!("k{number}")));
    keys.sort_by_key(|key| partition_of(key, 2));
    // The first three keys have their first changes in one transaction, in which a fourth is only read.
    let first = Vec::from_iter(keys[..4].iter().map(|key| accounts.entity(key)));
    let changes = || vec![vec![1], vec![1], vec![1], vec![]];
    client.decide(first, move |_| Ok::<_, Infallible>((changes(), ()))).await.unwrap();
    keys.remove(3);
    for key in keys.iter().chain(keys.iter().rev()) {
        change(&accounts, key, 1).await.unwrap();
    }
    keys.sort();
    for (prefix, limit) in [("", 1), ("", 2), ("", 17), ("", 100), ("k1", 3)] {
        let mut options = KeyOptions { prefix: prefix.to_owned(), limit, cursor: None };
        let mut listed = Vec::new();
        loop {
            let page = inspector.keys("account", options.clone()).await.unwrap();
            assert!(page.keys.len() <= limit && !page.is_incomplete);
            listed.extend(page.keys);
            let Some(next) = page.next else { break };
            options.cursor = Some(next.to_string().parse().unwrap());
        }
        listed.sort();
        assert!(listed.iter().eq(keys.iter().filter(|key| key.starts_with(prefix))), "{listed:?}");
    }
    assert_eq!(inspector.kinds().await.unwrap()["account"].partitions, 2);
}

#[tokio::test(start_paused = true)]
async fn an_append_is_stored_like_a_decision_and_happens_once_for_its_name() {
    let (_cluster, client, accounts) = start().await;
    let (inspector, orders) = (Inspector::new(&client), client.entities::<Order>(1));
    let all = ([accounts.entity("a"), accounts.entity("b")], orders.entity("17"));
    let decided = client
        .decide(all, |_| Ok::<_, Infallible>((([vec![5], vec![]], vec!["placed".to_owned()]), ())));
    decided.request(Request::new("one").fingerprint("x")).await.unwrap();
    let order = EntityId::new("order", "17");
    let writes = [
        write(account("a"), inspector.version(&account("a")).await.unwrap(), &["5"]),
        write(account("b"), Mark::NONE, &[]),
        write(order.clone(), inspector.version(&order).await.unwrap(), &[r#""placed""#]),
    ];
    let named = |body: &str| Some(Request::new("two").fingerprint(body));
    let appended = inspector.append(&writes, named("x"), None).await.unwrap();

    let stored = find(&client, Query::new().event("account").event("order")).await;
    assert_eq!(appended.versions, [stored[2].id().mark(), Mark::NONE, stored[3].id().mark()]);
    for (decided, appended) in stored.iter().zip(&stored[2..]) {
        assert_eq!(decided.loaded_bytes(), appended.loaded_bytes());
        assert_eq!(decided.locks().len(), appended.locks().len());
        assert!(decided.labels().map(|it| it.0).eq(appended.labels().map(|it| it.0)));
    }
    change(&accounts, "a", 1).await.unwrap();
    let repeat = Appended { is_repeated: true, ..appended };
    assert_eq!(inspector.append(&writes, named("x"), None).await, Ok(repeat));
    let reused = EntityError::Reused(stored[3].id());
    assert_eq!(inspector.append(&writes, named("y"), None).await, Err(reused.into()));
    assert_eq!(balance(&accounts, "a").await, Ok(11));

    let plain =
        client.append_once(P, event("paid"), RequestName::new("three"), None).await.unwrap();
    let name = Request::new("three").fingerprint("x");
    assert!(inspector.append(&writes, Some(name.clone()), None).await.unwrap().is_repeated);
    let strict = inspector.append(&writes, Some(name.strict()), None).await;
    assert_eq!(strict, Err(EntityError::Reused(plain.id).into()));
}

#[tokio::test(start_paused = true)]
async fn a_wrong_append_is_refused_and_appends_nothing() {
    let (_cluster, client, _) = start().await;
    let inspector = Inspector::new(&client);
    let [here, there] = [0, 1].map(|partition| {
        (0..).map(|it: u32| it.to_string()).find(|key| partition_of(key, 2).0 == partition).unwrap()
    });
    change(&client.entities::<Account>(2), &here, 1).await.unwrap();
    let end = client.end_of(P).await.unwrap();
    let new = |key: &str, changes: &[&str]| write(account(key), Mark::NONE, changes);
    let deep = format!("{}{}", "[".repeat(128), "]".repeat(128));
    let not_text = Write { changes: vec![Bytes::from_static(b"\"\xff\"")], ..new(&there, &[]) };
    for (writes, expected) in [
        (vec![], "at least one change"),
        (vec![new(&there, &["{"])], "can't be written as JSON"),
        (vec![not_text], "can't be written as JSON"),
        (vec![new(&there, &[&deep])], "nested more than 127 deep"),
        (vec![new(&there, &["1"]), new(&there, &["1"])], "named twice"),
        (vec![new(&here, &["1"]), new(&there, &["1"])], "different partitions"),
        (vec![new(&here, &["1"])], "not none"),
        (vec![write(EntityId::new("acount", "a"), Mark::NONE, &["1"])], "no entities of the kind"),
    ] {
        let error = inspector.append(&writes, None, None).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(client.end_of(P).await, Ok(end));

    // The first writer of a partition has changes declared there, with or without code.
    let partition = inspector.append(&[new(&there, &["1"])], None, None).await.unwrap().partition;
    let first = client.fetch(partition, TransactionId(0)).await.unwrap();
    assert_eq!((partition.0, first.label("changes")), (1, Some("declared")));
}

/// Four writers without code and one with it empty an account of 30. Returns how many appends were accepted although
/// their version was not that of the previous change.
async fn race(bug: Planted) -> usize {
    let (cluster, client, accounts) = start().await;
    change(&accounts, "a", 30).await.unwrap();
    let without_code = async |_| {
        let inspector = Inspector::new(&planted(&cluster, bug).await);
        let mut accepted = Vec::new();
        loop {
            match withdraw(&inspector).await {
                Ok(Some(versions)) => accepted.push(versions),
                Ok(None) => return accepted,
                Err(error) => assert!(matches!(error, InspectError::Stale { .. }), "{error}"),
            }
        }
    };
    let with_code = async {
        let decide = |it: &Account| if it.0 > 1 { Ok((vec![-1], ())) } else { Err(()) };
        while accounts.decide("a", decide).await.is_ok() {
            sleep(20 * LATENCY).await;
        }
    };
    let (accepted, ()) = tokio::join!(join_all((0..4).map(without_code)), with_code);
    let entries = read(&Inspector::new(&client), "a", PageOptions::default()).await.1;
    assert!(bug != Planted::NONE || amounts(&entries).iter().sum::<i64>() == 0);
    let steps = Vec::from_iter(entries.windows(2).map(|it| [it[0].id.mark(), it[1].id.mark()]));
    accepted.concat().iter().filter(|versions| !steps.contains(versions)).count()
}

#[tokio::test(start_paused = true)]
async fn no_append_is_accepted_on_a_stale_version() {
    assert_eq!(race(Planted::NONE).await, 0);
    assert!(race(Planted::bug(ClientBug::InspectorTrustsOldVersion)).await > 0);
}

#[tokio::test(start_paused = true)]
async fn an_append_waits_for_a_claim_and_is_not_refused_for_it() {
    let (cluster, client, accounts) = start().await;
    change(&accounts, "a", 5).await.unwrap();
    let inspector = Inspector::new(&instance(&cluster).await);
    let version = inspector.version(&account("a")).await.unwrap();
    client.append(P, claim("a", "1500")).await.unwrap();
    let (writes, began) = ([write(account("a"), version, &["1"])], Instant::now());
    let impatient = inspector.append(&writes, None, Some(SECOND)).await;
    assert_eq!(impatient, Err(EntityError::TimedOut(P).into()));
    inspector.append(&writes, None, None).await.unwrap();
    assert!((1500..1600).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_distant_writer_gets_its_turn_at_a_busy_entity_through_any_node() {
    assert_eq!([attempts_through(1).await, attempts_through(3).await], [4, 8]);
}

/// Returns how many attempts a writer needs that uses so many clients in turn.
async fn attempts_through(nodes: usize) -> usize {
    let (cluster, _client, accounts) = start().await;
    let clients = join_all((0..nodes).map(|_| distant(&cluster))).await;
    change(&accounts, "a", 5).await.unwrap();
    let is_over = Cell::new(false);
    let rival = async {
        while !is_over.get() {
            change(&accounts, "a", 1).await.unwrap();
            sleep(8 * LATENCY).await;
        }
    };
    let writer = async {
        let mut attempts = 0;
        while attempts < 20 {
            let inspector = Inspector::new(&clients[attempts % nodes]);
            attempts += 1;
            let version = inspector.version(&account("a")).await.unwrap();
            match inspector.append(&[write(account("a"), version, &["-1"])], None, None).await {
                Err(InspectError::Stale { .. }) => {}
                appended => {
                    appended.unwrap();
                    break;
                }
            }
        }
        is_over.set(true);
        attempts
    };
    tokio::join!(rival, writer).1
}

#[tokio::test(start_paused = true)]
async fn a_trimmed_history_says_that_it_is_incomplete() {
    let cluster = TestCluster::start();
    let client = instance(&cluster).await;
    let (inspector, accounts) = (Inspector::new(&client), client.entities::<Account>(1));
    change(&accounts, "a", 1).await.unwrap();
    let last = client.append(P, foreign_change("b", 1)).await.unwrap();
    let layout = client.fetch(P, TransactionId(0)).await.unwrap().to_request().await.unwrap();
    change(&accounts, "a", 2).await.unwrap();
    client.operate(OperatorRequest::trim_by_force(P, last.mark())).await.unwrap();
    sleep(SECOND).await;
    for newest_first in [false, true] {
        let options = PageOptions { newest_first, limit: 1, ..Default::default() };
        let page = inspector.changes(&account("a"), options).await.unwrap();
        assert_eq!((amounts(&page.entries), page.trimmed), (vec![2], Some(last)));
        assert_eq!(inspector.changes(&account("b"), options).await.unwrap().trimmed, Some(last));
    }
    assert!(inspector.keys("account", KeyOptions::default()).await.unwrap().is_incomplete);
    // The trim has removed the layout, which only an append needs.
    client.append(P, layout).await.unwrap();
    let as_new = inspector.append(&[write(account("b"), Mark::NONE, &["1"])], None, None).await;
    let trimmed = FeedError::Trimmed { partition: P, client: Mark::NONE, start: last.mark() };
    assert_eq!(as_new, Err(trimmed.into()));
}

#[tokio::test(start_paused = true)]
async fn an_entitys_timers_are_those_of_its_decisions_and_those_with_its_key() {
    let (_cluster, client, accounts) = start().await;
    let timer = |key: &str| Timer::new("w", key).after(3600 * SECOND, "");
    for (key, name) in [("a", "first"), ("b", "second"), ("a", "third")] {
        let decided = accounts.decide_with([key], move |_, builder| {
            builder.followed_by(timer(name));
            Ok::<_, Infallible>(([vec![1]], ()))
        });
        decided.await.unwrap();
        for _ in 0..20 {
            change(&accounts, "a", 1).await.unwrap();
        }
    }
    for key in ["account-a", "account-b"] {
        client.append(P, timer(key)).await.unwrap();
    }
    let found = Inspector::new(&client).jobs(&account("a")).await.unwrap();
    let mut keys = Vec::from_iter(found.jobs.iter().filter_map(|(_, job)| job.key.as_deref()));
    keys.sort_unstable();
    assert_eq!((keys, found.has_more), (vec!["account-a", "first", "third"], false));
}
