//! After-commit hooks. Like a framework, the connection runs them once the server has confirmed their commit.

use waltz_marks::Failure;

use super::{Connection, Database, State};

impl Connection {
    /// Only the end of the database transaction removes a hook, and a rollback to a savepoint does not.
    pub(crate) fn register_hook(&self, serial: u64) -> Result<(), Failure> {
        self.database.lock().session(self.number)?.hooks.push(serial);
        Ok(())
    }
}

impl Database {
    pub(crate) fn has_run_hook(&self, serial: u64) -> bool {
        self.lock().hooks.contains(&serial)
    }
}

impl State {
    pub(super) fn run_hooks(&mut self, serials: Vec<u64>) {
        for serial in serials {
            if !self.hooks.insert(serial) && self.violations.is_empty() {
                self.violations.push(format!("at most once: the hook of mail {serial} runs twice"));
            }
        }
    }
}
