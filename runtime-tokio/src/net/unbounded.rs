//! Replaces `bounds.rs` in builds without the feature `node`. Only accepted connections have limits, and these builds
//! accept none, so no [`Bounds`] value can exist.

use std::time::Duration;

/// An uninhabited stub for the limits of an accepted connection.
#[derive(Debug)]
pub(super) enum Bounds {}

impl Bounds {
    pub(super) fn are_lifted(&self) -> bool {
        match *self {}
    }

    pub(super) fn wait(&self) -> Duration {
        match *self {}
    }

    pub(super) async fn due(&mut self) {
        match *self {}
    }

    pub(super) fn on_frame(&mut self, _: usize) {
        match *self {}
    }

    pub(super) async fn make_room(&mut self, _: usize) {
        match *self {}
    }

    pub(super) fn release_permits(&mut self) {
        match *self {}
    }
}
