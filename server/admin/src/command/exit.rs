//! The program's exit codes, and how errors are mapped to them and printed.

use std::process::ExitCode;

use waltz_client::classify::{Classify, ErrorKind};
use waltz_client::errors::{AppendError, ClientError, ConnectError};
use waltz_client::operator::OperateError;
pub use waltz_client::tools::explain;

use crate::command::output::{ReaderGone, complain, complain_in_lines};
use crate::node::config_problem::Problems;

/// The exit status of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// Done as asked.
    Success,
    /// Something that must hold does not, or could not be done.
    Failure,
    /// A lock refused an append.
    Conflict,
    /// A replay did not go as it was recorded.
    Different,
    /// Whoever asked may not do that.
    Denied,
}

impl From<Exit> for ExitCode {
    /// 2 is not among them: the command line parser ends with it on wrong usage.
    fn from(exit: Exit) -> Self {
        match exit {
            Exit::Success => Self::SUCCESS,
            Exit::Failure => Self::from(1),
            Exit::Conflict => Self::from(3),
            Exit::Different => Self::from(4),
            Exit::Denied => Self::from(5),
        }
    }
}

impl Exit {
    /// The exit status of a command whose request was granted or refused.
    pub fn granted(is_granted: bool) -> Self {
        if is_granted { Self::Success } else { Self::Failure }
    }

    /// How a command ends that failed with this.
    pub fn of(error: &anyhow::Error) -> Self {
        match error.chain().any(is_denied) {
            true => Self::Denied,
            false => Self::Failure,
        }
    }
}

fn is_denied(cause: &(dyn std::error::Error + 'static)) -> bool {
    let kinds = [
        cause.downcast_ref().map(ConnectError::kind),
        cause.downcast_ref().map(OperateError::kind),
        cause.downcast_ref().map(ClientError::kind),
        cause.downcast_ref().map(AppendError::kind),
    ];
    kinds.iter().any(|kind| matches!(kind, Some(ErrorKind::Denied(_))))
}

/// Whether an append was refused because of the sender's credentials or role.
pub fn is_denied_append(error: &AppendError) -> bool {
    is_denied(error)
}

/// Whether a command ended because nobody reads its output any more: no failure.
pub fn is_reader_gone(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        let cause = cause.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        cause.is_some_and(|cause| cause.is::<ReaderGone>())
    })
}

/// An error message of several lines, such as one that quotes the log of a child process.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Multiline(pub String);

/// Prints an error and its causes on standard error. Only [`Multiline`] and [`Problems`] keep their line feeds.
pub fn report(error: &anyhow::Error) {
    match error.is::<Multiline>() || error.is::<Problems>() {
        true => complain_in_lines(&explain(error)),
        false => complain(explain(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_are_told_once() {
        let error = anyhow::anyhow!("no space").context("can't write a: no space").context("no");
        assert_eq!(explain(&error), "no: can't write a: no space");
    }

    #[test]
    fn a_reader_that_has_gone_is_recognised() {
        let kind = std::io::ErrorKind::BrokenPipe;
        let gone = std::io::Error::new(kind, ReaderGone);
        assert!(is_reader_gone(&anyhow::Error::from(gone).context("could not print")));
        let other = std::io::Error::from(kind);
        assert!(!is_reader_gone(&anyhow::Error::from(other).context("could not upload")));
    }
}
