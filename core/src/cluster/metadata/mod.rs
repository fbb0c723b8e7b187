//! The cluster metadata: its schema, each node's cached copy, and compare-and-set edits.

pub(super) mod counter_bump;
pub(super) mod directory;
pub(super) mod disk_copy;
pub(super) mod edit;
pub(super) mod edit_queue;
pub(super) mod logs;
pub(super) mod mirror;
pub(super) mod node_settings;
pub(super) mod schema;
pub(super) mod shares;
pub(super) mod view;
