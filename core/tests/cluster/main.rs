//! Tests whole nodes, joined by a perfect network and perfect disks, in one thread: the shortest
//! way through everything.

mod access;
mod appends;
mod bundles;
mod duplicate_ids;
mod forks;
mod full_disks;
mod healing;
mod history;
mod holds;
mod labels;
mod log_rates;
mod logs;
mod measurements;
mod moved;
mod operations;
mod operators;
mod other_clusters;
mod recordings;
mod rig;
mod roles;
mod takeover;
