//! Handles denials of access: names them in errors, and replaces a token whose file was rewritten.
//!
//! The file is read again only after a denial, because it may get its new token before the nodes know that token.

use waltz_protocol::id::PartitionId;
use waltz_protocol::time::Time;
use waltz_protocol::wire::Refusal;

use super::ClientMachine;
use crate::call::{Failure, Unanswered};
use crate::config::Token;
use crate::io::ClientEffect;

impl ClientMachine {
    /// Why a partition can't be used, if that is a denial of access.
    pub fn denial(&self, partition: PartitionId) -> Option<String> {
        let Some((server, _)) = self.cluster.owner(partition) else {
            return self.links.latest_denial();
        };
        let (_, refusal) = self.links.denial(server)?;
        Some(Failure::TurnedAway(refusal).to_string())
    }

    /// The current token, if a denial calls for reading its file again. [`Self::on_token_read`] must follow.
    pub fn token_to_read(&self) -> Option<&Token> {
        self.base.config.token.as_ref().filter(|_| self.links.has_denied_token() && !self.closed)
    }

    /// Takes the token that the file has now, or the current token if the file can't be used.
    pub fn on_token_read(&mut self, now: Time, token: Token, effects: &mut Vec<ClientEffect>) {
        self.base.now = now;
        std::mem::swap(&mut self.base.effects, effects);
        self.base.config.token = Some(token);
        let is_retried = self.links.replace_denied_tokens(&mut self.base);
        self.stirred |= is_retried && !self.closed;
        if let Some(refusal) = self.deferred_refusal.take().filter(|_| !is_retried) {
            self.on_turned_away(refusal);
        }
        std::mem::swap(&mut self.base.effects, effects);
    }

    /// Handles a refused connection. While the cluster is still unknown, the refusal fails the calls that wait for it,
    /// unless the token's file turns out to have a newer token.
    pub(super) fn on_turned_away(&mut self, refusal: Refusal) {
        if self.cluster.is_known() {
            return;
        }
        if self.links.has_denied_token() {
            self.deferred_refusal = Some(refusal);
            return;
        }
        for describe in std::mem::take(&mut self.describes) {
            self.base.answer(describe.call, Err(Unanswered::Hello(refusal)));
        }
        for early in std::mem::take(&mut self.early) {
            self.base.answer(early.call, Err(Unanswered::Hello(refusal)));
        }
    }
}
