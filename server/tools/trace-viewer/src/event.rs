//! A trace event: its time, host and kind, and the transactions that it concerns.

use waltz_core::time::Time;

use crate::about::About;

/// The index of a host in a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lane(pub usize);

/// What kind of thing happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A message came.
    Message,
    /// A message came that says no more than that somebody is there.
    Ping,
    /// A connection was opened.
    Opened,
    /// A connection ended.
    Closed,
    /// An entry of a journal became durable.
    Durable,
    /// A process began to run.
    Boot,
    /// A process ended, and nobody had asked it to.
    Crash,
    /// Something was harmed at once.
    Fault,
    /// A fault of this name begins, and lasts.
    Begins(&'static str),
    /// The fault of this name is over.
    Ends(&'static str),
    /// An application asked for something, or was told something.
    Client,
    /// Somebody reports something.
    Note,
    /// A server takes records for durable that are not.
    Belief,
    /// A promise is broken.
    Violation,
}

impl Kind {
    /// Whether something was harmed, or recovers.
    pub(crate) fn is_fault(self) -> bool {
        matches!(self, Self::Boot | Self::Crash | Self::Fault | Self::Begins(_) | Self::Ends(_))
    }

    /// The kind in a word, for the page.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Message => "message",
            Self::Ping => "ping",
            Self::Opened => "opened",
            Self::Closed => "closed",
            Self::Durable => "durable",
            Self::Boot => "boot",
            Self::Crash => "crash",
            Self::Fault | Self::Begins(_) => "fault",
            Self::Ends(_) => "healed",
            Self::Client => "client",
            Self::Note => "note",
            Self::Belief => "belief",
            Self::Violation => "violation",
        }
    }
}

/// When a message was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sent {
    /// The time.
    pub at: Time,
    /// How many events were noted before.
    pub after: usize,
}

/// Something that happened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// In true time.
    pub at: Time,
    /// The kind.
    pub kind: Kind,
    /// Where it happened; of a message, whom it reached.
    pub host: Option<Lane>,
    /// The other host that takes part; of a message, who sent it.
    pub peer: Option<Lane>,
    /// Over which connection, of a message.
    pub connection: Option<u64>,
    /// In words, without time and hosts.
    pub text: String,
    /// What it is about.
    pub about: About,
    /// When it set out, of a message.
    pub sent: Option<Sent>,
    /// The event that led to it, by its number; known once the notes are finished.
    pub cause: Option<usize>,
}

impl Event {
    /// Something that happened nowhere in particular.
    pub fn new(at: Time, kind: Kind, text: String) -> Self {
        Self {
            at,
            kind,
            host: None,
            peer: None,
            connection: None,
            text,
            about: About::default(),
            sent: None,
            cause: None,
        }
    }

    /// The same on a host.
    #[must_use]
    pub fn on(self, host: Lane) -> Self {
        Self { host: Some(host), ..self }
    }

    /// The same with another host taking part.
    #[must_use]
    pub fn with(self, peer: Lane) -> Self {
        Self { peer: Some(peer), ..self }
    }

    /// The same about something.
    #[must_use]
    pub fn about(self, about: About) -> Self {
        Self { about, ..self }
    }

    /// Whether it concerns this host.
    pub(crate) fn concerns(&self, lane: Lane) -> bool {
        self.host == Some(lane) || self.peer == Some(lane)
    }
}
