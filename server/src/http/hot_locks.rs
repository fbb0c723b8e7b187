//! `GET /v1/hot-locks`: the locks that cause the most conflicts, across all logs. The log stores only lock hashes. If
//! the caller supplies names, the handler finds `NAME:NUMBER` by hashing candidate numbers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use axum::http::request::Parts;
use axum::response::Response;
use serde::Serialize;
use tokio::task::yield_now;
use waltz_admin::logs::{cluster_of, list};
use waltz_client::operator::HotLock;
use waltz_client::tools::survey::ask_all;
use waltz_client::{Client, LockId, PartitionId};

use super::answer::json;
use super::bounds::ADDRESS_BYTES;
use super::callers::Caller;
use super::query::Query;
use super::refusal::Refusal;

/// How many are told of.
const MOST: usize = 200;
/// How many names are tried, each with the numbers up to the last one.
const MOST_NAMES: usize = 8;
const LAST_NUMBER: u64 = (1 << 20) - 1;
/// How many numbers are tried before other requests get a turn. A request whose caller has left ends there.
const NUMBERS_PER_TURN: u64 = 1 << 12;

#[derive(Serialize)]
struct Line<'a> {
    log: &'a str,
    partition: u32,
    /// Its hash.
    lock: String,
    /// How it is called, if one of the names fits.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    /// How many transactions it refused, at most, since the partition has its server.
    conflicts: u64,
    /// How many of them may have been refused by other locks.
    over: u64,
    /// The transaction that the last one was refused for.
    id: u64,
}

/// Answers with the hottest locks, the worst first.
///
/// # Errors
/// What is wrong with the request, or that no node tells.
pub(super) async fn tell(caller: &Caller, request: &Parts) -> Result<Response, Refusal> {
    let mut query = Query::of(&request.uri);
    let names: Vec<_> =
        query.all("name", MOST_NAMES, ADDRESS_BYTES)?.into_iter().map(String::from).collect();
    query.end()?;
    let told = async {
        let client = &caller.client;
        let view = client.cluster().await?;
        let ask = |client: Client, node| async move { client.hot_locks(Some(node)).await };
        let answers = ask_all(client, &view, ask).await?;
        let cluster = cluster_of(&client.inspect(None).await?)?;
        anyhow::Ok((answers, list(client, cluster).await?))
    };
    let (answers, logs) = told.await?;
    let logs: BTreeMap<_, _> = logs.iter().map(|(id, log)| (*id, log.name.as_str())).collect();
    let mut locks: Vec<_> = answers.into_values().filter_map(Result::ok).flatten().collect();
    locks.sort_by_key(|(_, hot)| Reverse(hot.conflicts));
    locks.truncate(MOST);
    let hashes = locks.iter().map(|(_, hot)| hot.lock).collect();
    let called = call(hashes, &names).await;
    let line = |(partition, hot): (PartitionId, HotLock)| {
        let HotLock { lock, conflicts, over, id } = hot;
        let log = *logs.get(&partition.log())?;
        let partition = partition.within_log().0;
        let name = called.get(&lock).map(String::as_str);
        Some(Line { log, partition, lock: lock.to_string(), name, conflicts, over, id: id.0 })
    };
    Ok(json(&locks.into_iter().filter_map(line).collect::<Vec<_>>()))
}

/// How locks are called, of those that have one of these names and a number.
async fn call(mut hashes: BTreeSet<LockId>, names: &[String]) -> BTreeMap<LockId, String> {
    let mut called = BTreeMap::new();
    for name in names {
        let lock_of = LockId::numbered(name);
        for number in 0..=LAST_NUMBER {
            if hashes.is_empty() {
                return called;
            }
            if number % NUMBERS_PER_TURN == 0 {
                yield_now().await;
            }
            let lock = lock_of(number);
            if hashes.remove(&lock) {
                called.insert(lock, format!("{name}:{number}"));
            }
        }
    }
    called
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn locks_are_called_as_the_application_calls_them() {
        let account = LockId::new("account", 7);
        let order = LockId::new("order", LAST_NUMBER);
        let unknown = LockId::new("user", 7);
        let called =
            call([account, order, unknown].into(), &["account".into(), "order".into()]).await;
        let expected = [(account, "account:7".to_owned()), (order, format!("order:{LAST_NUMBER}"))];
        assert_eq!(called, expected.into());
    }
}
