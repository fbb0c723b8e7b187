//! Tests the client as services use it, on clusters in their own process.

mod bad_input;
mod behind;
mod blocking;
mod carrier;
mod closures;
mod entities;
mod feed;
mod feed_all;
mod forks;
mod history;
mod in_doubt;
mod logs;
mod metrics;
mod newest;
mod other_log;
mod purses;
mod readme;
mod released;
mod statements;
mod test_cluster;
mod turns;
