//! Lets concurrent lookups share one search of the index.
//!
//! Most lookups find nothing, and a search for many queries costs little more than a search for one. Each lookup
//! joins a group and yields once, so that the other tasks that are ready can add their queries. The group is closed
//! before its search is sent. So the result covers each member's query, and all that was committed when that member joined.
//! Any member drives the search, so one whose caller has stopped polling it holds up nobody.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::query::Query;

use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::reading::search::History;
use crate::values::planted::ClientBug;

/// A search with this many matches is given up, which bounds its memory.
const TOO_MANY_MATCHES: usize = 8;

type Search = BoxFuture<'static, Option<Arc<History>>>;

/// The newest group of each partition.
#[derive(Default)]
struct Groups(Mutex<BTreeMap<PartitionId, Group>>);

struct Group {
    after: Mark,
    /// The size of all queries, which one request has to carry.
    parts: usize,
    queries: Queries,
    search: WeakShared<Search>,
}

/// `None` once the group is closed.
type Queries = Arc<Mutex<Option<Vec<Query>>>>;

/// Returns all transactions after a mark that match `query`, among those that match the queries of other callers.
///
/// Returns `None` if the caller has to search by itself: it is alone, much has matched, or the search has failed.
pub(super) async fn shared_matches(
    client: &Client,
    partition: PartitionId,
    after: Mark,
    query: Query,
) -> Option<Arc<History>> {
    let search = join(client, partition, after, query);
    yield_in_order().await;
    search.await
}

/// Goes to the end of the executor's queue. Tasks that call tokio's `yield_now` may resume in another order.
async fn yield_in_order() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

fn join(client: &Client, partition: PartitionId, after: Mark, query: Query) -> Shared<Search> {
    let parts = query.parts();
    let groups = client.shared.extensions.get::<Groups>();
    let mut groups = lock(&groups.0);
    if let Some(group) = groups.get_mut(&partition)
        && group.after == after
        && group.parts + parts <= Query::REQUEST_PARTS
        && let Some(search) = group.search.upgrade()
    {
        match &mut *lock(&group.queries) {
            Some(queries) => {
                queries.push(query);
                group.parts += parts;
                return search;
            }
            None if client.planted.has(ClientBug::JoinSentSearch) => return search,
            None => {}
        }
    }
    let queries = Arc::new(Mutex::new(Some(vec![query])));
    let search = search(client.clone(), partition, after, queries.clone()).boxed().shared();
    let weak = search.downgrade().expect("the search has not run yet");
    groups.insert(partition, Group { after, parts, queries, search: weak });
    search
}

async fn search(
    client: Client,
    partition: PartitionId,
    after: Mark,
    queries: Queries,
) -> Option<Arc<History>> {
    let queries = lock(&queries).take().filter(|queries| queries.len() > 1)?;
    let query = queries.into_iter().reduce(Query::or)?;
    let options = HistoryOptions::new().after(after).limit(TOO_MANY_MATCHES as u64);
    let matches = client.history_with(partition, &query, options).await.ok()?;
    let is_complete = matches.transactions.len() < TOO_MANY_MATCHES
        || client.planted.has(ClientBug::TrustCutSharedSearch);
    is_complete.then(|| Arc::new(matches))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
