//! Splits a query into the requests that a server takes. The limits of one request bound the time for which a page
//! blocks a node, and keep the request within the head of a frame.

use super::{Alternative, Query};

/// The most alternatives, events and locks of one request.
const PARTS: usize = 128;
/// The most bytes of event names in one request.
const NAME_BYTES: usize = 2048;

impl Query {
    /// The most alternatives, events and locks that need only one request.
    #[doc(hidden)]
    pub const REQUEST_PARTS: usize = PARTS;

    /// Checks that one request can carry the query, and describes the limit if not.
    #[doc(hidden)]
    pub fn check_request(&self) -> Result<(), String> {
        match (self.parts(), self.name_bytes()) {
            (parts, _) if parts > PARTS => Err(format!(
                "a query has {parts} alternatives, events and locks; the limit is {PARTS}: ask for less"
            )),
            (_, bytes) if bytes > NAME_BYTES => Err(format!(
                "the event names of a query total {bytes} bytes; the limit is {NAME_BYTES}"
            )),
            _ => Ok(()),
        }
    }

    /// Returns one or more queries without digests that each fit a request. Together they match everything that this
    /// query matches, and possibly more.
    #[doc(hidden)]
    pub fn requests(&self) -> Vec<Self> {
        let mut requests = Vec::new();
        let mut last = Vec::new();
        for alternative in self.alternatives.iter().flat_map(widened) {
            last.push(alternative);
            if !fits(&last) {
                requests.push(last.drain(..last.len() - 1).collect());
            }
        }
        requests.push(Self::from_iter(last));
        requests
    }
}

fn fits(alternatives: &[Alternative]) -> bool {
    alternatives.iter().map(Alternative::parts).sum::<usize>() <= PARTS
        && alternatives.iter().map(Alternative::name_bytes).sum::<usize>() <= NAME_BYTES
}

/// Replaces an alternative that is too large for a request by smaller ones that match at least as much.
fn widened(alternative: &Alternative) -> Vec<Alternative> {
    let Alternative { events, locks } = alternative;
    if fits(std::slice::from_ref(alternative)) {
        vec![alternative.clone()]
    } else if locks.is_empty() && events.iter().all(|name| name.len() <= NAME_BYTES) {
        events
            .iter()
            .map(|name| Alternative { events: vec![name.clone()], locks: Vec::new() })
            .collect()
    } else {
        vec![Alternative {
            events: Vec::new(),
            locks: locks.iter().take(PARTS - 1).copied().collect(),
        }]
    }
}
