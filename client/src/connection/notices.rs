//! Prints important warnings to standard error if the program has no `tracing` subscriber, for example that no node is
//! reachable or a transaction fails to apply. Each text is printed once. Only clients created by `Client::connect`
//! print them, because other runtimes are used for simulations and tests.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use waltz_protocol::text::escape::Escaped;

use super::standard_error;

/// The maximum number of notices that a process prints.
const MOST: usize = 100;

static SAID: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Prints a notice, unless a `tracing` subscriber is installed or the same text was already printed.
pub(crate) fn say(text: &str) {
    if !tracing::dispatcher::has_been_set() && is_new(&SAID, text) {
        standard_error::write_line(format!("waltz: {}\n", Escaped(text)).into_bytes());
    }
}

fn is_new(said: &Mutex<BTreeSet<String>>, text: &str) -> bool {
    let mut said = said.lock().unwrap_or_else(PoisonError::into_inner);
    said.len() < MOST && said.insert(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thing_is_said_once_and_not_everything_is() {
        let said = Mutex::default();
        assert!(is_new(&said, "no node is reached"));
        assert!(!is_new(&said, "no node is reached"));
        let many = (0..1000).filter(|n| is_new(&said, &n.to_string())).count();
        assert_eq!(many, MOST - 1);
    }
}
