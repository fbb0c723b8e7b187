//! Parts of the workload of histories with `--set atomic-groups`: headers that record a member's position in its atomic
//! group, and appends with colliding keys.

use waltz_client::{LockKind, PartitionId, PartitionLocalLock, Query};

use super::drive::{LAST, Step};
use super::instance::Instance;
use super::intent::{Intent, Timeout};
use crate::operations::Ending;

pub(crate) const MOST_MEMBERS: u64 = 4;
/// As keys of `account`, both have the same lock id.
const COLLIDING: [&str; 2] = ["grZmANE-wUM2K08uPi1M", "grZmNED-9576N8sU9hx7"];

pub(super) fn header_of(index: usize, length: usize) -> u32 {
    (index << 8 | length) as u32
}

/// A member's index, and the length of its group.
pub(crate) fn position_in(header: u32) -> (u32, u32) {
    if header == 0 || header == LAST { (0, 1) } else { (header >> 8, header & 0xff) }
}

/// Appends with one of two colliding keys. The key's history has to include that transaction, and none of the other key.
pub(super) async fn collide(instance: &Instance<()>, partition: PartitionId, step: &mut Step) {
    let key = COLLIDING[step.below(2) as usize];
    let lock = PartitionLocalLock::keyed("account", key);
    let intent =
        Intent { locks: vec![(LockKind::Append, lock)], body: key.into(), ..Intent::default() };
    let Ending::Committed(id) = instance.append(partition, Timeout::Endless, |()| intent).await
    else {
        return;
    };
    let Ok(history) = instance.client().history(partition, &Query::new().lock(lock)).await else {
        return;
    };
    let is_own = |data: &[u8]| data.ends_with(key.as_bytes());
    let all = history.transactions;
    if !all.iter().any(|one| one.id() == id)
        || !all.iter().all(|one| one.loaded_bytes().is_some_and(is_own))
    {
        instance.app().object(format!(
            "histories: that of {key} in {partition} lacks {id}, or has another key's"
        ));
    }
}
