//! Starts a companion: a second client with the same settings and without callbacks, for workers, entities and
//! deletions.

use std::sync::Arc;

use waltz_core_client::{ClientConfig, ClientMachine, Partitions};
use waltz_protocol::cluster::ALL_LOGS;
use waltz_protocol::id::ClientId;

use super::{Driver, Handles, start};
use crate::connection::channel::call::Call;
use crate::connection::channel::queue::call_queue;
use crate::connection::client::Client;
use crate::connection::shared::Shared;
use crate::connection::telemetry::Telemetry;
use crate::values::callbacks::NoDatabase;

/// What a companion sees.
#[derive(Debug)]
pub(crate) enum CompanionScope {
    #[cfg_attr(not(feature = "workers"), expect(dead_code))]
    SameLog,
    AllLogs,
    /// It appends for the application, in these partitions or else in the configured ones.
    #[cfg_attr(not(feature = "json"), expect(dead_code))]
    Entities(Option<Partitions>),
}

/// The limits of a companion's pending calls and their bytes. Workers bound their own appends far below these.
const COMPANION_PENDING: (usize, usize) = (1 << 20, 1 << 30);

impl Client {
    /// Starts a companion. Only that of entities mounts anything at first.
    pub(crate) fn companion(&self, id: ClientId, scope: CompanionScope) -> Self {
        let (calls, receiver) = call_queue();
        let is_for_entities = matches!(scope, CompanionScope::Entities(_));
        let telemetry =
            if is_for_entities { self.shared.telemetry.for_appends() } else { Telemetry::silent() };
        let shared = Shared::new(COMPANION_PENDING.0, COMPANION_PENDING.1, telemetry);
        let handles = Handles {
            calls: receiver,
            weak: calls.downgrade(),
            shared: shared.clone(),
            hand_on_errors: !is_for_entities,
        };
        // If this client is closed, so is the new one.
        let _ = self.calls.send(Call::Companion(id, scope, Box::new(handles)));
        Self { id, calls, shared, has_callbacks: false, ..self.clone() }
    }
}

impl Driver {
    pub(super) fn start_companion(&self, id: ClientId, scope: CompanionScope, handles: Handles) {
        let config = self.config.clone().partitions(Partitions::none());
        let (config, resolved_log) = match scope {
            CompanionScope::SameLog => (config, self.resolved_log),
            CompanionScope::Entities(chosen) => {
                let partitions = chosen.unwrap_or_else(|| self.config.partitions.clone());
                (config.partitions(partitions), self.resolved_log)
            }
            CompanionScope::AllLogs => {
                (ClientConfig { log_while_named: false, ..config.log(ALL_LOGS) }, None)
            }
        };
        let machine = ClientMachine::new(id, config.clone(), self.runtime.random())
            .append_only(true)
            .with_resolved_log(resolved_log);
        start(self.runtime.clone(), machine, config, Arc::new(NoDatabase::newest()), handles);
    }
}
