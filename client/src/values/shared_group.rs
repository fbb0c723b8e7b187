//! Tells apart the decisions of a trial, or of a round on entities, which the log stores as one atomic group.
//!
//! Each record of such a group has the label `waltz-part`. Its text is `INDEX/LENGTH`, the record's position among the
//! records of its own decision. Readers see those records as the group, and don't see the label.

use waltz_protocol::id::{IdRange, TransactionId};
use waltz_protocol::record::{Draft, GroupPosition, RecordView};

/// The name of the label.
pub const PART_LABEL: &str = "waltz-part";

/// Labels the records of one decision.
pub(crate) fn label_parts(draft: &mut Draft) {
    let length = draft.members().count() as u32;
    let label = |index, member: &mut Draft| {
        let position = GroupPosition { index, length }.to_string();
        member.labels.set(PART_LABEL, position).expect("the log does not reserve this name");
    };
    (0..).zip(&mut draft.labels.preceding).for_each(|(index, member)| label(index, member));
    label(length - 1, draft);
}

/// The ids of the records that a record was decided or appended with. `None` if it was alone.
pub fn own_group(record: &RecordView<'_>) -> Option<IdRange> {
    part_of(record).or_else(|| record.group()).filter(|ids| ids.first != ids.last)
}

/// Returns `None` unless the record has the label, and that describes a part of its group.
pub(crate) fn part_of(record: &RecordView<'_>) -> Option<IdRange> {
    let stored = record.group()?;
    let TransactionId(id) = record.id();
    // Workers of version 0.1.3 stored deliveries with a copy of their message's labels.
    if record.labels().event() == Some("waltz-delivery") {
        return None;
    }
    let (index, length) = record.labels().get(PART_LABEL)?.split_once('/')?;
    let index: u64 = index.parse().ok()?;
    let length: u64 = length.parse().ok()?;
    let first = TransactionId(id.checked_sub(index)?);
    let last = TransactionId(id.checked_add(length.checked_sub(index)?.checked_sub(1)?)?);
    (stored.first <= first && last <= stored.last).then_some(IdRange { first, last })
}

#[cfg(test)]
mod tests {
    use waltz_protocol::id::{Mark, PartitionId};
    use waltz_protocol::time::WallTime;

    use super::*;
    use crate::values::context::AppendRequest;
    use crate::values::transaction::Transaction;

    /// The groups that readers see in a stored group with these labels and the ids from 10 on.
    fn groups(labels: &[&str]) -> Vec<Option<(u64, u64)>> {
        let members = labels.iter().map(|text| AppendRequest::new("").label("waltz-part", *text));
        let draft = members.reduce(AppendRequest::followed_by).unwrap().draft;
        let stored = Transaction::guessed(
            PartitionId(0),
            &draft,
            Mark::NONE,
            TransactionId(10),
            WallTime(0),
        )
        .unwrap();
        assert!(stored.iter().all(|one| one.labels().next().is_none()));
        stored.iter().map(|one| one.group().map(|ids| (ids.start().0, ids.end().0))).collect()
    }

    #[test]
    fn the_stored_labels_divide_a_group_into_its_decisions() {
        let mut draft = AppendRequest::new("").followed_by(AppendRequest::new("")).draft;
        label_parts(&mut draft);
        assert!(
            draft.members().map(|one| one.labels.get("waltz-part")).eq([Some("0/2"), Some("1/2")])
        );
        assert_eq!(groups(&["0/1", "0/2", "1/2"]), [None, Some((11, 12)), Some((11, 12))]);
    }

    #[test]
    fn labels_that_describe_no_part_of_the_group_are_ignored() {
        assert_eq!(
            groups(&["1/2", "", "1/1", "0/18446744073709551615", "0/2"]),
            [Some((10, 14)); 5]
        );
    }
}
