//! The flags shared by admin commands that change the cluster, and the [`Operator`] built from them.

use clap::Args;
use waltz_admin::command::connect::ServerArgs;
use waltz_admin::operate::operator::Operator;

/// For commands that change something.
#[derive(Debug, Clone, Args)]
pub(super) struct ChangeArgs {
    #[command(flatten)]
    pub(super) server: ServerArgs,

    /// Print the planned requests without sending them
    #[arg(long)]
    pub(super) dry_run: bool,

    /// Don't ask for confirmation of destructive changes
    #[arg(long)]
    yes: bool,
}

impl ChangeArgs {
    /// See [`ServerArgs::of_one_log`].
    pub(super) fn of_one_log(&self) -> Self {
        Self { server: self.server.of_one_log(), ..self.clone() }
    }

    /// See [`ServerArgs::of_all_logs`].
    pub(super) fn of_all_logs(&self) -> Self {
        Self { server: self.server.of_all_logs(), ..self.clone() }
    }

    /// Connects an operator who changes something.
    ///
    /// # Errors
    /// As [`ServerArgs::operator`].
    pub(super) async fn operator(&self) -> anyhow::Result<Operator> {
        let dry_run = self.dry_run;
        let yes = self.yes;
        Ok(Operator { dry_run, yes, ..self.server.operator().await? })
    }
}
