//! Tests the program as people meet it: real processes, real files, real signals.

mod admin;
mod append;
mod archive;
mod archive_follow;
mod archive_nodes;
mod archive_s3;
mod archive_storm;
mod backup;
mod bad_input;
mod boundaries;
mod commands;
mod config;
mod console;
mod council;
mod crash;
mod day;
mod demo;
mod disk;
mod failover;
mod feeds;
#[path = "../shared/first_release.rs"]
mod first_release;
mod former;
mod full_disk;
mod health;
mod history;
mod http;
mod load;
mod logs;
mod many;
mod missing_nodes;
mod other_log;
mod overload;
#[path = "../../../client/tests/client/purses.rs"]
mod purses;
mod quota;
mod recollection;
mod recording;
mod replicas;
mod rereading;
mod restore;
mod restored_bank;
mod secured_coordinator;
mod security;
mod services;
mod set_back;
mod shards;
#[path = "../shared/small_disk.rs"]
mod small_disk;
mod strangers;
mod support;
