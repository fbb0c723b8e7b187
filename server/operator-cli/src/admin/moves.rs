//! The flags of commands that move replicas.

use std::num::NonZeroU16;

use clap::Args;
use waltz_admin::operate::moves::Pace;

use super::progress::board;

/// How moves are carried out.
#[derive(Debug, Clone, Args)]
pub(super) struct MovesArgs {
    /// How many partitions to move at the same time
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = clap::value_parser!(u16).range(1..))]
    parallel: u16,

    /// Request all moves at once and don't wait for them
    #[arg(long, conflicts_with = "parallel")]
    detach: bool,
}

impl MovesArgs {
    pub(super) fn pace(&self, json: bool) -> Pace {
        let parallel = NonZeroU16::new(self.parallel).filter(|_| !self.detach);
        Pace { parallel, board: board(json) }
    }
}
