//! Applies a journal entry to the in-memory storage state. Replay and live requests share this code.

use std::collections::BTreeSet;

use waltz_io::journal::{EntryHead, Place};
use waltz_protocol::id::{CreationId, Mark, PartitionId};
use waltz_protocol::log::SetChange;

use super::decide::Hosted;
use super::inconsistency::Inconsistency;
use super::index::Body;
use super::reads::Wanted;
use super::salvage::Contents;
use super::{ReplayError, Replica, Storage};

impl Storage {
    /// After the replay, maps the bodies that recovery could not read to the records of each replica, and queues probes
    /// for them.
    pub(super) fn find_damage(&mut self) {
        let places: BTreeSet<Place> = std::mem::take(&mut self.damaged_places);
        if places.is_empty() {
            return;
        }
        for (partition, hosted) in &mut self.hosted {
            let replica = &hosted.replica;
            let first = replica.summary().start.next();
            let last = replica.last();
            let damaged = Wanted::all(replica, first, last)
                .filter(|wanted| places.contains(&wanted.extent.run.place));
            for wanted in damaged.collect::<Vec<_>>() {
                let Contents { lost, .. } = Contents::unreadable(wanted.extent.run, "");
                hosted.replica.examined(wanted.extent.run, &lost);
                self.scrub.probe(*partition, wanted);
            }
        }
    }

    pub(super) fn fold(&mut self, head: &EntryHead, body: Body) -> Result<(), ReplayError> {
        match head {
            EntryHead::Create { partition, creation, set } => {
                self.create(*partition, *creation, set.clone())
            }
            EntryHead::Promise { partition, session } => {
                self.hosted_mut(*partition)?.promise(*session)
            }
            EntryHead::Join { partition, session } => self.hosted_mut(*partition)?.join(*session),
            EntryHead::Cut { partition, keep } => self.hosted_mut(*partition)?.replica.cut(*keep),
            EntryHead::Records { partition, session, first, count, low_water } => {
                let replica = &mut self.hosted_mut(*partition)?.replica;
                replica.extend(*session, *first, *count, *low_water, body)
            }
            EntryHead::Change { partition, change } => {
                self.hosted_mut(*partition)?.replica.change(change.clone())
            }
            EntryHead::Trim { partition, start } => {
                let planted = self.planted;
                self.hosted_mut(*partition)?.replica.trim(*start, planted)
            }
            EntryHead::Reset { partition, base } => {
                self.hosted_mut(*partition)?.replica.reset(base.clone())
            }
            EntryHead::Repair { partition, session, first, count } => {
                self.hosted_mut(*partition)?.replica.repair(*session, *first, *count, body)
            }
            EntryHead::LowWater { partition, mark } => {
                self.hosted_mut(*partition)?.replica.raise_low_water(*mark)
            }
            EntryHead::Enroll => {
                self.enrolled = true;
                Ok(())
            }
            EntryHead::Coordinator(_)
            | EntryHead::Checkpoint { .. }
            | EntryHead::CheckpointEnd { .. } => Ok(()),
        }
    }

    /// A replica without records may be created again, because it may have been emptied or removed since.
    fn create(
        &mut self,
        partition: PartitionId,
        creation: CreationId,
        set: SetChange,
    ) -> Result<(), ReplayError> {
        let is_returning = |replica: &Replica| {
            (replica.creation(), replica.last()) == (creation, Mark::NONE)
                && replica.normal().is_some()
        };
        match self.hosted.get_mut(&partition).map(|hosted| &mut hosted.replica) {
            Some(replica) if replica.summary().start < replica.last() => {
                return Err(Inconsistency::Created.at(partition));
            }
            Some(replica) if is_returning(replica) => replica.recreate(set),
            _ => {
                let replica = Replica::new(partition, creation, set);
                self.hosted.insert(partition, Box::new(Hosted::new(replica)));
            }
        }
        Ok(())
    }

    fn hosted_mut(&mut self, partition: PartitionId) -> Result<&mut Hosted, ReplayError> {
        let hosted = self.hosted.get_mut(&partition).map(Box::as_mut);
        hosted.ok_or(Inconsistency::NotCreated.at(partition))
    }
}
