//! Handles completed journal reads. Records are returned to the requester. Corruption is recorded, logged, and reported
//! to the partition's server, which can repair it.

use bytes::Bytes;
use waltz_io::index::IndexJob;
use waltz_io::{Context, Effect, Ticket};
use waltz_protocol::id::{IdRange, PartitionId};
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;
use waltz_protocol::wire::ReplicaAnswer;

use super::ranges::named_ranges;
use super::reads::Wanted;
use super::salvage::Contents;
use super::{Storage, StorageReply};

impl Storage {
    /// Starts the node after the replay: reports the damage that recovery found, and starts the scrub.
    pub fn start(&mut self, cx: &mut Context<'_>) {
        if self.suspect {
            let text = "the journal lost entries, and nobody can tell which: the replicas of this \
                        node are suspect; they only give the records that they still have; \
                        replace them by replicas on other disks";
            cx.report(Level::Error, None, text.to_owned());
        } else {
            cx.effects.push(Effect::Index(IndexJob::List));
        }
        for (partition, hosted) in
            self.hosted.iter().filter(|(_, hosted)| !hosted.replica.is_whole())
        {
            let ranges = named_ranges(&hosted.unrepaired());
            let text = format!("the journal is damaged: {} can't be read here", listed(&ranges));
            cx.report(Level::Error, Some(*partition), text);
        }
        self.scrub.start(cx.now);
        self.scrub.advance(cx, &self.hosted);
    }

    /// When the timer is due.
    pub fn deadline(&self) -> Option<Time> {
        let deadlines = [self.scrub.deadline(), self.moves.deadline(), self.departures.deadline()];
        deadlines.into_iter().flatten().chain(self.searches.deadline()).min()
    }

    /// Resumes the searches, the compaction and the scrub that are due.
    pub fn on_timer(&mut self, cx: &mut Context<'_>, replies: &mut Vec<StorageReply>) {
        self.resume_searches(cx, replies);
        self.go_on_moving(cx);
        self.scrub.advance(cx, &self.hosted);
    }

    /// Handles a completed journal read. Tickets of other components are ignored.
    pub fn on_read(
        &mut self,
        cx: &mut Context<'_>,
        ticket: Ticket,
        result: &Result<Vec<Bytes>, String>,
        replies: &mut Vec<StorageReply>,
    ) {
        if let Some(read) = self.reads.take(ticket) {
            let partition = read.query.asker.partition;
            let bodies = self.bodies(cx, partition, &read.wanted, result, replies);
            match bodies {
                Ok(bodies) => {
                    let replica = &self.hosted[&partition].replica;
                    let corrupted = read.finish(replica, bodies, replies);
                    for (wanted, contents) in corrupted {
                        self.examined(cx, partition, wanted, &contents, replies);
                    }
                }
                Err(error) => replies.push(read.query.failed(error)),
            }
        } else if self.on_search_read(cx, ticket, result, replies) {
            // The search may have queued a probe, which the scrub starts below.
        } else if self.on_part_read(cx, ticket, result)
            || self.on_moved_read(cx, ticket, result, replies)
        {
            return;
        } else if let Some(read) = self.scrub.take(ticket, cx.now) {
            let partition = read.partition;
            if let Ok(bodies) = self.bodies(cx, partition, &read.wanted, result, replies) {
                for (wanted, body) in read.wanted.iter().zip(bodies) {
                    let Wanted { session, extent } = *wanted;
                    let contents = Contents::of(session, extent.run, body);
                    self.examined(cx, partition, *wanted, &contents, replies);
                }
            }
        }
        self.scrub.advance(cx, &self.hosted);
    }

    /// Returns the bodies of a completed read, or its error. After an error, a single extent is marked as damaged.
    /// Several extents are probed one by one, to find the unreadable ones.
    pub(super) fn bodies<'a>(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        wanted: &[Wanted],
        result: &'a Result<Vec<Bytes>, String>,
        replies: &mut Vec<StorageReply>,
    ) -> Result<&'a [Bytes], String> {
        let error = match result {
            Ok(bodies) if bodies.len() == wanted.len() => return Ok(bodies),
            Ok(bodies) => {
                let asked = wanted.len();
                let came = bodies.len();
                format!("the journal gave {came} bodies where {asked} were asked for")
            }
            Err(error) => format!("they can't be read: {error}"),
        };
        match wanted {
            [one] => {
                let contents = Contents::unreadable(one.extent.run, &error);
                self.examined(cx, partition, *one, &contents, replies);
            }
            many => many.iter().for_each(|one| self.scrub.probe(partition, *one)),
        }
        Err(error)
    }

    /// Updates the replica's known damage from a body that was read for any purpose. A change is logged and sent to the
    /// server.
    pub(super) fn examined(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        wanted: Wanted,
        contents: &Contents,
        replies: &mut Vec<StorageReply>,
    ) {
        let hosted = self.hosted.get_mut(&partition).expect("a replica outlives its reads");
        let run = wanted.extent.run;
        let Some(lost) = hosted.replica.examined(run, &contents.lost) else { return };
        let which = format!(
            "the run of {} records from {} (segment {}, offset {})",
            run.count, run.first, run.place.segment, run.place.offset,
        );
        match &contents.fault {
            Some(fault) if !lost.is_empty() => {
                let lost = listed(&lost);
                let text = format!("{which} is damaged: {fault}; {lost} can't be read here");
                cx.report(Level::Error, Some(partition), text);
            }
            _ => cx.report(Level::Info, Some(partition), format!("{which} can be read after all")),
        }
        self.tell_server(partition, replies);
    }

    /// Sends the replica's unreadable ranges to the partition's server, even if there are none.
    pub(super) fn tell_server(&mut self, partition: PartitionId, replies: &mut Vec<StorageReply>) {
        let hosted = &self.hosted[&partition];
        if let Some(server) = hosted.concerned() {
            let ranges = named_ranges(&hosted.unrepaired());
            self.answers.wait(server, ReplicaAnswer::Damaged { ranges }, replies);
        }
    }

    /// Sends the replica's unreadable ranges to the partition's server, if the replica has damage.
    pub(super) fn tell_damage(&mut self, partition: PartitionId, replies: &mut Vec<StorageReply>) {
        if self.hosted.get(&partition).is_some_and(|hosted| !hosted.replica.is_whole()) {
            self.tell_server(partition, replies);
        }
    }
}

fn listed(ranges: &[IdRange]) -> String {
    const NAMED: usize = 8;
    let named: Vec<_> = ranges.iter().take(NAMED).map(ToString::to_string).collect();
    let more = if ranges.len() > NAMED { " and more" } else { "" };
    format!("{}{more}", named.join(", "))
}
