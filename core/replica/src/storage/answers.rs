//! Holds back a replica's responses until the journal writes that they depend on are durable.
//!
//! Responses wait in one FIFO queue, each for the newest write (ticket) that was issued before it. If a higher session
//! is promised in the meantime, the response is replaced by `Fenced`.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use waltz_io::{Caller, Ticket};
use waltz_protocol::id::SessionId;
use waltz_protocol::wire::ReplicaAnswer;

use super::{Asker, StorageReply};

/// What to do with a queued response once the writes that it depends on are durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// Send the response to this requester.
    Leaves(Asker),
    /// Send `Fenced` instead, because this higher session was promised meanwhile.
    Fenced(SessionId),
    /// Keep the response queued for a later write. Only the planted bug `StaleCompletion` does this.
    Late,
}

/// The FIFO queue of responses that wait for durability.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct Answers {
    waiting: VecDeque<(Ticket, Asker, ReplicaAnswer)>,
    newest: Ticket,
    durable: Ticket,
}

impl Answers {
    /// Notes that an entry was submitted to the journal. Later responses wait until it is durable.
    pub(super) fn appended(&mut self, ticket: Ticket) {
        assert!(ticket > self.newest, "tickets grow");
        self.newest = ticket;
    }

    /// Sends an answer as soon as everything appended so far is durable.
    pub(super) fn wait(
        &mut self,
        asker: Asker,
        answer: ReplicaAnswer,
        replies: &mut Vec<StorageReply>,
    ) {
        if self.newest <= self.durable {
            replies.push(asker.reply(answer));
        } else {
            self.waiting.push_back((self.newest, asker, answer));
        }
    }

    /// Releases the responses that waited for tickets up to `up_to`, which are now durable. `judge` decides the fate of
    /// each response.
    pub(super) fn release(
        &mut self,
        up_to: Ticket,
        judge: impl Fn(&Asker) -> Fate,
        replies: &mut Vec<StorageReply>,
    ) {
        assert!(up_to >= self.durable, "durability never goes back");
        self.durable = up_to;
        let mut late = Vec::new();
        while let Some((_, asker, answer)) = self.waiting.pop_front_if(|(at, ..)| *at <= up_to) {
            let reply = match judge(&asker) {
                Fate::Leaves(asker) => asker.reply(answer),
                Fate::Fenced(promise) => asker.reply(ReplicaAnswer::Fenced { promise }),
                Fate::Late => {
                    late.push((self.newest, asker, answer));
                    continue;
                }
            };
            match replies.last_mut() {
                Some(earlier) if supersedes(&reply, earlier) => *earlier = reply,
                _ => replies.push(reply),
            }
        }
        self.waiting.extend(late);
    }

    /// Drops the queued responses for a caller that has disconnected.
    pub(super) fn forget(&mut self, caller: Caller) {
        self.waiting.retain(|(_, asker, _)| asker.to != caller);
    }
}

/// Whether `later` makes the `earlier` reply redundant. This lets one reply acknowledge all appends of a sync.
fn supersedes(later: &StorageReply, earlier: &StorageReply) -> bool {
    use ReplicaAnswer::{Acked, Fenced};
    let same_kind = match (&later.message.answer, &earlier.message.answer) {
        (Acked { last: later }, Acked { last: earlier }) => later >= earlier,
        (Fenced { promise: later }, Fenced { promise: earlier }) => later >= earlier,
        _ => false,
    };
    same_kind
        && later.to == earlier.to
        && later.message.partition == earlier.message.partition
        && later.message.session == earlier.message.session
}
