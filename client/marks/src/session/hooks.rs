//! Applies the rule for [after-commit hooks](crate::hooks) to batches and trials.

use waltz_protocol::id::{PartitionId, TransactionId};

use super::Session;
use crate::planted::MarksBug;

impl<E> Session<E> {
    /// Whether the hooks of a transaction may have run already. The session must have claimed the partition's mark.
    pub(super) fn are_hooks_in_doubt(&self, partition: PartitionId, id: TransactionId) -> bool {
        let planted = self.options().planted;
        let server = self.backend.lock().identity.map(|identity| identity.server);
        let hooks = &mut self.instance.known().hooks;
        server.into_iter().for_each(|server| hooks.note_server(partition, server));
        hooks.is_backlog(partition, id) && !planted.has(MarksBug::RunHooksOfBacklog)
            || hooks.precedes_server(partition, id)
                && !planted.has(MarksBug::RunHooksAfterServerChange)
    }
}
