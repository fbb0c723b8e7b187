//! Renders a replay as an HTML timeline, with lanes for the node and its peers, and the state of its logs.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;

use anyhow::Context;
use waltz_core::diagnostics::recorder::{effect_text, input_text};
use waltz_core::io::{ConnectionId, Effect, Input, Level, Ticket};
use waltz_core::journal::EntryHead;
use waltz_core::node::Node;
use waltz_core::time::Time;
use waltz_core::wire::{Frame, Message, Who};
use waltz_trace_viewer::{Event, Kind, Lane, Notes, Told, frame, write_page};

/// The lane for peers that have not identified themselves yet.
const UNIDENTIFIED: &str = "unidentified";

/// Takes notes of a replay.
pub(super) struct Picture {
    notes: Notes,
    node: Lane,
    /// Who is at the other ends.
    peers: BTreeMap<ConnectionId, Lane>,
    /// Entries that are on their way to the disk.
    pending: VecDeque<(Ticket, EntryHead)>,
    has_begun: bool,
}

impl Picture {
    pub(super) fn new(node: &Node) -> Self {
        let name = node.storage().identity().map(|member| member.node.short());
        let mut notes = Notes::default();
        let node = notes.lane(&name.unwrap_or_else(|| "the node".to_owned()));
        let peers = BTreeMap::new();
        let pending = VecDeque::new();
        Self { notes, node, peers, pending, has_begun: false }
    }

    /// The node is about to take an input.
    pub(super) fn input(&mut self, at: Time, input: &Input) {
        if !std::mem::replace(&mut self.has_begun, true) {
            // As after a boot, what the node has is taken to be on its disk.
            self.tell(at, Kind::Boot, "is recorded from here on".to_owned());
        }
        match input {
            Input::Received { conn, frame } | Input::ReceivedToken { conn, frame, .. } => {
                self.introduce(*conn, frame);
                let from = self.peer(*conn);
                self.message(at, *conn, (from, self.node), frame);
            }
            Input::Durable { up_to, .. } => {
                while let Some((_, entry)) =
                    self.pending.pop_front_if(|(ticket, _)| *ticket <= *up_to)
                {
                    self.notes.durable(at, self.node, &entry);
                }
            }
            Input::Opened { .. } => self.tell(at, Kind::Opened, input_text(input)),
            Input::Closed { .. } | Input::Refused { .. } => {
                self.tell(at, Kind::Closed, input_text(input));
            }
            Input::JournalFailed { .. } => self.tell(at, Kind::Fault, input_text(input)),
            // They come all the time; what comes of them is told.
            Input::Timer | Input::EndOfTurn | Input::Clock { .. } => {}
            _ => self.tell(at, Kind::Note, input_text(input)),
        }
    }

    /// The node took it, and this came of it.
    pub(super) fn effects(&mut self, at: Time, effects: &[Effect], node: &Node) {
        for effect in effects {
            match effect {
                Effect::Send { conn, frame } => {
                    let to = self.peer(*conn);
                    self.notes.send(at, key(*conn), self.node);
                    self.message(at, *conn, (self.node, to), frame);
                }
                Effect::Append { entry, ticket } => {
                    self.pending.push_back((*ticket, entry.head.clone()));
                }
                Effect::Stop { .. } => self.tell(at, Kind::Crash, effect_text(effect)),
                Effect::Report(report) if report.level == Level::Error => {
                    self.tell(at, Kind::Fault, effect_text(effect));
                }
                Effect::Report(_) | Effect::Coordinate(_) | Effect::Connect { .. } => {
                    self.tell(at, Kind::Note, effect_text(effect));
                }
                _ => {}
            }
        }
        self.notes.measure(at, self.node, &node.measure(at));
    }

    /// Something is not as it should be.
    pub(super) fn accuse(&mut self, text: &str) {
        self.notes.accuse(self.notes.now(), text);
    }

    /// Writes the page.
    pub(super) fn write(self, path: &Path, recording: &Path) -> anyhow::Result<()> {
        let unwritten = || format!("could not write {}", path.display());
        let title = recording.file_name().unwrap_or(recording.as_os_str()).to_string_lossy();
        let command = format!("waltz replay {}", recording.display());
        let timeline = self.notes.finish();
        let mut file = BufWriter::new(File::create(path).with_context(unwritten)?);
        let told = Told { title: &title, command: &command, chronicle: &timeline };
        write_page(&mut file, &[told]).and_then(|()| file.flush()).with_context(unwritten)
    }

    fn tell(&mut self, at: Time, kind: Kind, text: String) {
        self.notes.add(Event::new(at, kind, text).on(self.node));
    }

    fn message(&mut self, at: Time, conn: ConnectionId, (from, to): (Lane, Lane), content: &Frame) {
        let (text, kind, about) = frame(content);
        let event = Event::new(at, kind, text).on(to).with(from).about(about);
        self.notes.add(Event { connection: Some(key(conn)), ..event });
    }

    fn peer(&mut self, conn: ConnectionId) -> Lane {
        let known = self.peers.get(&conn).copied();
        known.unwrap_or_else(|| self.notes.lane(UNIDENTIFIED))
    }

    /// The first message of a connection says who is there.
    fn introduce(&mut self, conn: ConnectionId, frame: &Frame) {
        let name = match Message::decode(&frame.head) {
            Ok(Message::Hello(hello)) => match hello.who {
                Who::Node(node) => node.short(),
                Who::Client(_) => "clients".to_owned(),
            },
            Ok(Message::Welcome(welcome)) => welcome.node.short(),
            _ => return,
        };
        let lane = self.notes.lane(&name);
        self.peers.insert(conn, lane);
    }
}

/// One number for a connection, dialled or accepted.
fn key(conn: ConnectionId) -> u64 {
    conn.number() * 2 + u64::from(conn.is_dialed())
}
