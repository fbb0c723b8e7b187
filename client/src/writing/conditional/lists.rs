//! Runs a list of conditional appends together, so that they keep their order and need few searches.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use waltz_protocol::id::Mark;
use waltz_protocol::query::Query;

use super::{AppendedOnce, ConditionalAppend, Outcome};
use crate::values::error::OnceError;

/// How many searches a list has in flight. Without an index, each needs a connection of its own.
const SEARCHES_AT_ONCE: usize = 64;

/// An append that has not ended, and the place for its outcome.
type Open<'a, 'client> = (&'a mut ConditionalAppend<'client>, &'a mut Option<Outcome>);

impl ConditionalAppend<'_> {
    /// Runs several appends in rounds. Each round searches for all of them at once, and then sends them in their order.
    pub async fn run_together(mut all: Vec<Self>) -> Vec<Result<AppendedOnce, OnceError>> {
        let mut outcomes = vec![None; all.len()];
        let mut open = Vec::from_iter(all.iter_mut().zip(&mut outcomes));
        prepare(&mut open).await;
        loop {
            open.retain(|(_, outcome)| outcome.is_none());
            if open.is_empty() {
                return outcomes.into_iter().flatten().collect();
            }
            let sent = Vec::from_iter(open.iter().map(|(append, _)| append.send()));
            let mut judging = Vec::new();
            for ((append, outcome), sent) in open.iter_mut().zip(sent) {
                match sent.await {
                    Ok(id) => **outcome = Some(Ok(AppendedOnce { id, is_repeated: false })),
                    failed => judging.push(async { **outcome = append.judge(failed).await }),
                }
            }
            search_in_turns(judging).await;
        }
    }
}

/// Does the searches that precede the first send.
async fn prepare(open: &mut Vec<Open<'_, '_>>) {
    let mut looking_back = Vec::new();
    for (append, outcome) in open.iter_mut().filter(|(append, _)| append.lookup.name.is_some()) {
        looking_back.push(async { **outcome = append.look_back().await });
    }
    search_in_turns(looking_back).await;
    open.retain(|(_, outcome)| outcome.is_none());

    let mut by_gap = BTreeMap::<_, Vec<_>>::new();
    for (append, _) in open.iter_mut() {
        if let Some(gap) = append.gap() {
            // A list may have appends of several clients, and so of several logs.
            let client = Arc::as_ptr(&append.lookup.client.shared).addr();
            by_gap.entry((client, append.lookup.partition, gap)).or_default().push(&mut **append);
        }
    }
    let mut clearing = Vec::new();
    for ((.., gap), mut rest) in by_gap {
        while rest.len() > 1 {
            clearing.push(clear_gap(take_one_request(&mut rest), gap));
        }
    }
    search_in_turns(clearing).await;

    let mut catching_up = Vec::new();
    for (append, outcome) in open.iter_mut().filter(|(append, _)| append.gap().is_some()) {
        catching_up.push(async { **outcome = append.catch_up().await });
    }
    search_in_turns(catching_up).await;
}

/// Takes as many of the last appends as one request has room for, and at least one.
fn take_one_request<'a, 'client>(
    rest: &mut Vec<&'a mut ConditionalAppend<'client>>,
) -> Vec<&'a mut ConditionalAppend<'client>> {
    let mut parts = 0;
    let fitting = rest.iter().rev().take_while(|append| {
        parts += append.lookup.parts();
        parts <= Query::REQUEST_PARTS
    });
    rest.split_off(rest.len() - fitting.count().max(1))
}

/// Advances the marks of appends with the same gap, if one search finds nothing for any of them. Otherwise each is
/// left to search by itself.
async fn clear_gap(mut some: Vec<&mut ConditionalAppend<'_>>, (at, start): (Mark, Mark)) {
    if some.len() < 2 {
        return;
    }
    let most_urgent = some.iter().min_by_key(|append| (append.deadline.is_none(), append.deadline));
    let most_urgent = most_urgent.expect("there are some");
    let lookup = most_urgent.lookup.of_all(some.iter().map(|append| &append.lookup));
    let found = most_urgent.in_time(|| Box::pin(lookup.search(at, start, true))).await;
    if let Some(upto) = found.ok().and_then(|found| found.clear_upto()) {
        some.iter_mut().for_each(|append| append.request.at = Some(upto));
    }
}

async fn search_in_turns(searches: Vec<impl Future<Output = ()>>) {
    let mut searches = searches.into_iter();
    while searches.len() > 0 {
        join_all(searches.by_ref().take(SEARCHES_AT_ONCE)).await;
    }
}
