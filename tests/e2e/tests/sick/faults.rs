//! The faults that leave a node half alive.

use std::process::Child;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use clap::ValueEnum;
use rustix::process::{Pid, Signal, kill_process};

use crate::firewall::{Firewall, Rule};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Fault {
    /// Inbound connections are silent.
    Dropped,
    /// Inbound connections are closed.
    Closed,
    /// Only the connections of clients are silent.
    ClientsDropped,
    /// The process is stopped for 800 ms of each second.
    LongStops,
    /// The process is stopped for 120 of every 150 ms.
    ShortStops,
    /// The disk finishes no write and no read.
    HungDisk,
}

/// A fault in effect. Dropping it heals the node.
pub(crate) enum Injected<'a> {
    Blocked(&'a Firewall),
    Stopping(mpsc::Sender<()>, Option<JoinHandle<()>>),
    Frozen(Child),
}

impl<'a> Injected<'a> {
    pub(crate) fn block(firewall: &'a Firewall, rule: Rule) -> Self {
        firewall.set(rule);
        Self::Blocked(firewall)
    }

    /// Stops a process for four fifths of each period.
    pub(crate) fn stop(process: Pid, period: Duration) -> Self {
        let (heal, healed) = mpsc::channel();
        let thread = thread::spawn(move || {
            while healed.recv_timeout(period / 5) == Err(RecvTimeoutError::Timeout) {
                kill_process(process, Signal::STOP).expect("the node is a child process");
                thread::sleep(period * 4 / 5);
                kill_process(process, Signal::CONT).expect("the node is a child process");
            }
        });
        Self::Stopping(heal, Some(thread))
    }
}

impl Drop for Injected<'_> {
    fn drop(&mut self) {
        match self {
            Self::Blocked(firewall) => firewall.set(Rule::Accept),
            Self::Stopping(heal, thread) => {
                let _ = heal.send(());
                thread.take().map(JoinHandle::join);
            }
            // Waiting closes the shell's standard input.
            Self::Frozen(shell) => drop(shell.wait()),
        }
    }
}
