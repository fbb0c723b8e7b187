//! Reads the token's file again when the state machine asks for it.

use waltz_core_client::{ClientEffect, ClientMachine, Token};
use waltz_protocol::time::Time;

use super::{Driver, Event};
use crate::values::settings::read_token;

impl Driver {
    /// Starts a read if one is wanted and none is in flight.
    pub(super) fn read_token_if_denied(&mut self, machine: &ClientMachine) {
        let Some(current) = machine.token_to_read().filter(|_| !self.is_reading_token) else {
            return;
        };
        // A file system that hangs must not keep the client from closing.
        let Some(events) = self.sender.as_ref().map(|events| events.downgrade()) else { return };
        self.is_reading_token = true;
        let current = current.clone();
        let runtime = self.runtime.clone();
        self.runtime.spawn(async move {
            let file = current.file().expect("only a token from a file is read again").to_owned();
            let token = runtime.blocking(move || read_token(file)).await.unwrap_or_else(|error| {
                tracing::warn!("a node has denied the token, and its file can't be used: {error}");
                current
            });
            // If the driver has stopped, nobody needs the token.
            let _ = events.upgrade().map(|events| events.send(Event::TokenRead(token)));
        });
    }

    pub(super) fn on_token_read(
        &mut self,
        machine: &mut ClientMachine,
        now: Time,
        token: Token,
        effects: &mut Vec<ClientEffect>,
    ) {
        self.is_reading_token = false;
        // Feeds and companions start from this configuration.
        if self.config.token.replace(token.clone()).as_ref() != Some(&token) {
            tracing::info!("a node has denied the token; using the new one from its file");
        }
        machine.on_token_read(now, token, effects);
    }
}
