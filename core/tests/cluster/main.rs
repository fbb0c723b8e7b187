//! Tests whole nodes, joined by a perfect network and perfect disks, in one thread: the shortest
//! way through everything.

mod access;
mod appends;
mod bundles;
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
mod namesakes;
mod operations;
mod operators;
mod recordings;
mod rig;
mod roles;
mod strangers;
mod takeover;
