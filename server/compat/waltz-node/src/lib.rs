//! Re-exports `waltz-server` and `waltz-admin` under the paths that their modules had in 0.1.1.

pub use waltz_admin::command::{connect, exit, logging, output, window};
pub use waltz_admin::node::process;
pub use waltz_admin::{checks, logs, operate, status, values};
pub use waltz_archive::{census, claim as archive_claim};
pub use waltz_client::tools::{silence, survey};
pub use waltz_server::{endpoint, health, metrics};

#[doc(hidden)]
pub mod config {
    pub use waltz_admin::node::{DEFAULT_CLUSTER, cluster_key};
    pub use waltz_server::config::*;
}

#[doc(hidden)]
pub mod serve {
    pub use waltz_admin::node::Ready;
    pub use waltz_admin::node::data_directory::{
        further_directories, journal_config, journal_directory,
    };
    pub use waltz_server::serve::*;
}
