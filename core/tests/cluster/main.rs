//! Integration tests of whole nodes in one thread, with a fault-free network and disks.

mod access;
mod appends;
mod attachments;
mod bootstrap;
mod bundles;
mod duplicate_ids;
mod forks;
mod full_disks;
mod healing;
mod history;
mod holds;
mod hung_disks;
mod labels;
mod log_rates;
mod logs;
mod measurements;
mod moved;
mod older_voters;
mod operations;
mod operators;
mod other_clusters;
mod recordings;
mod rig;
mod roles;
mod stalls;
mod takeover;
