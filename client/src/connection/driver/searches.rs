//! Runs the searches for the conflicts of plain appends, each in a task that ends with its call.

use std::collections::BTreeMap;
use std::pin::pin;

use waltz_core_client::{CallId, ClientInput, Searched};
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::locks::PartitionLocalLock;

use super::{Driver, Event};
use crate::connection::interrupt::Interrupt;
use crate::values::error::FeedError;

#[derive(Default)]
pub(super) struct Searches(BTreeMap<CallId, Search>);

enum Search {
    Running(Interrupt),
    /// The error waits here until the state machine ends the call, or searches again.
    Failed(FeedError),
}

/// The result of a search's task.
pub(crate) struct SearchResult {
    call: CallId,
    partition: PartitionId,
    result: Result<Searched, FeedError>,
}

impl Searches {
    /// Returns the state machine's input for a result.
    pub(super) fn finish(
        &mut self,
        SearchResult { call, partition, result }: SearchResult,
    ) -> ClientInput {
        let is_pending = self.0.remove(&call).is_some();
        let result = result.unwrap_or_else(|error| {
            self.0.extend(is_pending.then_some((call, Search::Failed(error))));
            Searched::Failed
        });
        ClientInput::Searched { call, partition, result }
    }

    /// Stops the search of a call that has ended. Returns the error of a search that has failed.
    pub(super) fn end(&mut self, call: CallId) -> Option<FeedError> {
        match self.0.remove(&call)? {
            Search::Running(interrupt) => {
                interrupt.raise();
                None
            }
            Search::Failed(error) => Some(error),
        }
    }
}

impl Driver {
    pub(super) fn search_conflicts(
        &mut self,
        call: CallId,
        partition: PartitionId,
        after: Mark,
        locks: Vec<PartitionLocalLock>,
    ) {
        // Without either, the client is closing, which ends the call.
        let Some((client, events)) = self.handle().zip(self.sender.clone()) else { return };
        let interrupt = Interrupt::new();
        self.searches.0.insert(call, Search::Running(interrupt.clone()));
        self.runtime.spawn(async move {
            let search = pin!(client.search_conflicts(partition, locks, after));
            if let Some(result) = interrupt.run(search).await {
                // The driver may have been dropped with its runtime.
                let _ = events.send(Event::Searched(SearchResult { call, partition, result }));
            }
        });
    }
}
