//! Moves and copies the database to other servers.

use waltz_core::time::Random;

use super::Database;

impl Database {
    /// Like [`Self::fail_over`], and sessions can tell that they have another server.
    pub(crate) fn promote_standby(&self) {
        self.fail_over();
        self.lock().server += 1;
    }

    /// Moves all rows to a server on another host.
    pub(crate) fn relocate(&self) {
        self.replicate();
        self.promote_standby();
        self.lock().host += 1;
    }

    /// Copies all rows, including those of the marks table, to a database on a host of its own.
    pub(crate) fn clone_to_new_host(&self, mut random: Random) -> Self {
        let host = random.bits() >> 1;
        let clone = Self::with_accounts(random);
        {
            let original = self.lock();
            let mut state = clone.lock();
            state.dialect = original.dialect;
            state.tables = original.tables.clone();
            state.host = host;
        }
        clone
    }
}
