//! Starts and restarts feeds, and decides which after-commit hooks may run.
//!
//! A database can't show whether it has lost a transaction whose hooks have run. So hooks run only for a transaction that
//! was committed after the feed had started. An instance that lags does not notice a failover by its marks, so a
//! transaction also has to be committed after the instance has first seen the database's current server.
//!
//! If the log has been idle, a restore of the database leaves the marks unchanged. So a feed also restarts if the database
//! no longer records the declared events.

use waltz_protocol::id::{PartitionId, TransactionId};

use super::{Session, Setback, retry};
use crate::error::Error;
use crate::feeds::Started;
use crate::planted::MarksBug;
use crate::statement::Mode;

impl<E> Session<E> {
    /// The feeds of an instance share the recording of its events. A feed that restarts repeats it, because the database
    /// may have been restored.
    pub(super) async fn start_feed(&mut self, partition: PartitionId) -> Result<(), Error<E>> {
        let Some(events) = self.instance.events.clone() else { return Ok(()) };
        let registers = {
            let started = &self.instance.known().feeds.started;
            started.is_empty() || started.contains_key(&partition)
        };
        let server = retry!(self, async {
            let layout = self.layout().await?;
            self.begin(Mode::Autocommit).await?;
            let server = self.server().await?;
            if registers {
                self.register_tables(layout).await?;
                self.register_key_partitions(layout).await?;
                self.register_events(layout, &events).await?;
            }
            self.release().await;
            Ok::<_, Setback<E>>(server)
        })?;
        self.instance.known().feeds.started.insert(partition, Started::on(server));
        Ok(())
    }

    /// Asks which server the connection leads to. SQLite has none.
    pub(super) async fn server(&mut self) -> Result<Option<u64>, Setback<E>> {
        self.identify(None).await?;
        Ok(self.backend.lock().identity.map(|identity| identity.server))
    }

    /// Fails with an error that has the client restart the feed, if that is due.
    pub(super) fn check_feed(&self, partition: PartitionId) -> Result<(), Error<E>> {
        match self.instance.known().feeds.started.get(&partition) {
            Some(Started { must_restart: true, .. }) => Err(Error::Replaced { partition }),
            _ => Ok(()),
        }
    }

    /// Whether the hooks of a transaction may have run already. The session must have claimed the partition's mark.
    pub(super) fn are_hooks_in_doubt(&self, partition: PartitionId, id: TransactionId) -> bool {
        let planted = self.options().planted;
        let server = self.backend.lock().identity.map(|identity| identity.server);
        let feeds = &mut self.instance.known().feeds;
        let end = feeds.backlog_ends.get(&partition);
        let is_backlog = end.is_some_and(|end| end.is_none_or(|end| end.includes(id)));
        let precedes_server = feeds.started.get_mut(&partition).is_some_and(|feed| {
            feed.note_server(server);
            feed.new_server.is_some() || feed.before_server.includes(id)
        });
        is_backlog && !planted.has(MarksBug::RunHooksOfBacklog)
            || precedes_server && !planted.has(MarksBug::RunHooksAfterServerChange)
    }
}
