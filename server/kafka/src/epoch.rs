//! Expresses a partition's lineage as leader epochs, by which Kafka clients detect truncation (KIP-320).
//!
//! A failover never loses committed records, so it does not change the epoch. A fork, a restore and a new log under the
//! same name do. Every node derives the same epoch without storing it:
//!
//! ```text
//!  18 bits  the log's id              a newer log has a higher epoch
//!   4 bits  the number of ancestors   and so has a fork or a restore
//!   9 bits  of the log's identity     tells unrelated logs apart that agree in both
//! ```

use std::cmp::Ordering;

use waltz_client::operator::{Lineage, LogId};
use waltz_client::{CreationId, Mark};

use crate::error::{ErrorCode, Result};

const IDENTITY_BITS: u32 = 9;
const HISTORY_BITS: u32 = IDENTITY_BITS + 4;

/// The leader epochs of one partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Epochs<'a> {
    pub(crate) log: LogId,
    pub(crate) lineage: &'a Lineage,
}

fn history_bits(ancestors: usize, identity: CreationId) -> i32 {
    (ancestors.min(15) as i32) << IDENTITY_BITS | (identity.0 % (1 << IDENTITY_BITS)) as i32
}

impl Epochs<'_> {
    pub(crate) fn current(self) -> i32 {
        let ancestors = self.lineage.names().count() - 1;
        (self.log.0 as i32) << HISTORY_BITS | history_bits(ancestors, self.lineage.log())
    }

    /// Checks the epoch that a client believes to be current. A client that has none sends -1.
    pub(crate) fn check(self, believed: i32) -> Result<()> {
        match believed.cmp(&self.current()) {
            Ordering::Less if believed >= 0 => Err(ErrorCode::FencedLeaderEpoch),
            Ordering::Greater => Err(ErrorCode::UnknownLeaderEpoch),
            _ => Ok(()),
        }
    }

    /// Returns where the log of `epoch` diverges from the current log, or `None` if it is the current log.
    pub(crate) fn divergence(self, epoch: i32) -> Option<Mark> {
        if epoch == self.current() {
            return None;
        }
        // A log that is restored alone gets a new id, so an ancestor can have another one.
        let count = self.lineage.names().count();
        let matching = self.lineage.names().enumerate().filter(|(index, (identity, _))| {
            epoch % (1 << HISTORY_BITS) == history_bits(count - 1 - index, *identity)
        });
        Some(matching.filter_map(|(_, (_, shared))| shared).min().unwrap_or(Mark::NONE))
    }
}

#[cfg(test)]
mod tests {
    use waltz_client::TransactionId;

    use super::*;

    #[test]
    fn each_new_history_has_a_higher_epoch_and_knows_where_the_old_ones_end() {
        let [at_5, at_9] = [5, 9].map(|next| Mark::before(TransactionId(next)));
        let created = Lineage::unforked(CreationId(511));
        let forked = Lineage::new(CreationId(2), vec![(CreationId(511), at_5)]);
        let restored =
            Lineage::new(CreationId(1), vec![(CreationId(2), at_9), (CreationId(511), at_5)]);
        let all = [
            (LogId(3), &created),
            (LogId(3), &forked),
            (LogId(4), &restored),
            (LogId::LAST, &created),
        ]
        .map(|(log, lineage)| Epochs { log, lineage });
        let epochs = all.map(Epochs::current);
        assert!(epochs.is_sorted_by(|one, next| one < next), "{epochs:?}");
        let none = Some(Mark::NONE);
        assert_eq!(
            epochs[..3].iter().map(|one| all[2].divergence(*one)).collect::<Vec<_>>(),
            [Some(at_5), Some(at_9), None]
        );
        assert_eq!(epochs.map(|epoch| all[3].divergence(epoch)), [none, none, none, None]);
        let checked = [-1, epochs[0], epochs[1], epochs[2]].map(|epoch| all[1].check(epoch).err());
        assert_eq!(
            checked,
            [None, Some(ErrorCode::FencedLeaderEpoch), None, Some(ErrorCode::UnknownLeaderEpoch)]
        );
    }
}
