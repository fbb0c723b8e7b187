//! End-to-end tests of the `waltz` binary, with real processes, files and signals.

mod admin;
mod append;
mod archive;
mod archive_batches;
mod archive_follow;
mod archive_nodes;
mod archive_s3;
mod archive_stores;
mod archive_storm;
mod archive_upkeep;
mod archive_verify;
mod awkward_text;
mod backup;
mod backup_whole;
mod bad_input;
mod blocked_log;
mod boundaries;
mod commands;
mod config;
mod console;
mod crash;
mod dead_addresses;
mod deletion;
mod demo;
mod deploy;
mod disk;
mod drill;
mod entities;
#[path = "../shared/ext4_disk.rs"]
mod ext4_disk;
mod failover;
mod feeds;
#[path = "../shared/first_release.rs"]
mod first_release;
mod full_disk;
mod groups;
mod health;
#[path = "../shared/hello.rs"]
mod hello;
mod history;
mod http;
#[path = "../shared/keys.rs"]
mod keys;
mod labels;
mod load;
mod logs;
mod many;
mod mapped_port;
mod memory_limit;
mod metadata_copy;
mod metadata_quorum;
mod missing_nodes;
mod old_data;
mod on_call;
mod other_clusters;
mod other_log;
mod overload;
mod power_cuts;
#[path = "../../../../server/coordinators/tests/conformance/proxy.rs"]
mod proxy;
#[path = "../../../../client/tests/client/purses.rs"]
mod purses;
mod quota;
mod record_limit;
mod recording;
mod recover;
mod recover_survivors;
mod released_paths;
mod released_types;
mod replicas;
mod rereading;
mod restore;
mod restore_limits;
mod restore_log;
mod restore_space;
mod restored_applications;
mod restored_bank;
mod secrets;
mod secured_coordinator;
mod security;
mod services;
mod set_back;
mod shards;
#[path = "../shared/small_disk.rs"]
mod small_disk;
mod support;
mod units;
mod upgrade;
mod versions;
mod volume_roots;
mod warnings;
