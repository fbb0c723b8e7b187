//! The disk watchdog, which tracks the age of the oldest unfinished write or read of the journal.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_io::{Context, Input, Ticket, Tickets};
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;

/// An operation that takes this long is logged.
const LOG_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct DiskWatchdog {
    /// The last tickets that were noted.
    noted: Tickets,
    /// The last ticket and the start of each unfinished batch of writes. Writes finish in order.
    writes: VecDeque<(Ticket, Time)>,
    reads: BTreeMap<Ticket, Time>,
    is_logged: bool,
}

impl DiskWatchdog {
    /// Notes the operations that were begun since the last call.
    pub(super) fn note_begun(&mut self, now: Time, tickets: &Tickets) {
        if tickets.appended > self.noted.appended {
            self.writes.pop_back_if(|(_, begun)| *begun == now);
            self.writes.push_back((tickets.appended, now));
        }
        self.reads.extend((self.noted.read.0..tickets.read.0).map(|last| (Ticket(last + 1), now)));
        self.noted = tickets.clone();
    }

    /// Notes the operations that an input finishes.
    pub(super) fn note_finished(&mut self, input: &Input) {
        match input {
            Input::Durable { up_to, .. } => {
                while self.writes.pop_front_if(|(ticket, _)| *ticket <= *up_to).is_some() {}
            }
            Input::Read { ticket, .. } => drop(self.reads.remove(ticket)),
            _ => {}
        }
    }

    /// The age of the oldest unfinished operation.
    pub(super) fn wait(&self, now: Time) -> Duration {
        self.oldest().map_or(Duration::ZERO, |(begun, _)| now.since(begun))
    }

    /// Logs the beginning and the end of a hang.
    pub(super) fn log(&mut self, cx: &mut Context<'_>) {
        let hung = self.oldest().filter(|(begun, _)| cx.now.since(*begun) >= LOG_AFTER);
        match (std::mem::replace(&mut self.is_logged, hung.is_some()), hung) {
            (false, Some((begun, operation))) => {
                let seconds = cx.now.since(begun).as_secs();
                let text = format!(
                    "a {operation} of the journal has not finished after {seconds} s: check this \
                     node's disk"
                );
                cx.report(Level::Warning, None, text);
            }
            (true, None) => cx.report(Level::Info, None, "the disk answers again".to_owned()),
            _ => {}
        }
    }

    fn oldest(&self) -> Option<(Time, &'static str)> {
        let write = self.writes.front().map(|(_, begun)| (*begun, "write"));
        let read = self.reads.values().next().map(|begun| (*begun, "read"));
        write.into_iter().chain(read).min()
    }
}
