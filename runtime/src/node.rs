//! A node's event loop: polls for I/O and timer events, steps the node's state machine, and executes its effects.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use waltz_core::io::{Effect, Input, Level, Report};
use waltz_core::node::Node;
use waltz_core::text::lists::LogNames;
use waltz_core::time::Time;

use crate::recorder::{FlightRecorder, RecordedNode};
use crate::world::{
    AccessPort, ArchiveEvent, ArchivePort, CoordinatorPort, JournalEvent, JournalPort, Net,
    NetEvent, Observer, ProtocolPort, Timer,
};

/// The I/O interfaces that a node's event loop uses.
#[derive(Debug)]
pub struct World<N, J, T> {
    /// Its connections.
    pub net: N,
    /// Its journal.
    pub journal: J,
    /// Its clock and alarm.
    pub timer: T,
    /// Its coordinator, if that is outside of the cluster.
    pub coordinator: Option<Box<dyn CoordinatorPort>>,
    /// The archive of what was trimmed, if there is one.
    pub archive: Option<Box<dyn ArchivePort>>,
    /// Who watches it, if anybody does.
    pub observer: Option<Box<dyn Observer>>,
    /// Who changes its rules of access, if anybody does.
    pub access: Option<Box<dyn AccessPort>>,
    /// The record of its protocol version, if its data outlives it.
    pub protocol: Option<Box<dyn ProtocolPort>>,
}

/// Who hears a node's reports, and what logs are called by then.
pub type Reporter = Box<dyn FnMut(Report, &LogNames) + Send>;

/// How long a node that was asked to stop waits for its coordinator to hear of it.
const FAREWELL: Duration = Duration::from_secs(1);

/// How often a node is told what the machine's clock shows, while it does anything.
const CLOCK_EVERY: Duration = Duration::from_secs(10);
/// A thread that was held up for longer between its two clocks looks at them again in its next turn.
const CLOCKS_APART: Duration = Duration::from_micros(50);

/// How often the journal checks that its files are in place. This needs no timer: the renewals of its lease wake even an
/// idle node.
const CHECK_FILES_EVERY: Duration = Duration::from_millis(500);

/// How many inputs are taken before effects are carried out: bounds a turn.
const TURN_INPUTS: usize = 4096;

/// Drives a node until it stops, and says why: `shutdown` was ready, or it can't go on. Dropping
/// the future is a crash.
///
/// One turn takes everything that is there, steps the machine through it, and then carries out
/// all effects: one write a connection, one batch for the journal.
pub async fn run_node<N: Net, J: JournalPort, T: Timer>(
    node: Node,
    world: World<N, J, T>,
    report: Reporter,
    shutdown: impl Future<Output = ()>,
) -> String {
    run_recorded_node(node, None, world, report, shutdown).await
}

/// Like [`run_node`], with a flight recorder if there is one.
pub async fn run_recorded_node<N: Net, J: JournalPort, T: Timer>(
    node: Node,
    recorder: Option<FlightRecorder>,
    mut world: World<N, J, T>,
    mut report: Reporter,
    shutdown: impl Future<Output = ()>,
) -> String {
    let mut node = RecordedNode { node, recorder };
    let mut shutdown = pin!(shutdown);
    let mut asked_to_stop = false;
    let mut inputs = Vec::new();
    let mut effects = Vec::new();
    let mut net_events = Vec::new();
    let mut journal_events = Vec::new();
    let mut coordinator_events = Vec::new();
    let mut archive_events = Vec::new();
    let mut deadline: Option<Time> = Some(Time::ZERO);
    let mut clock_at = Time::ZERO;
    let mut check_files_at = Time::ZERO;
    loop {
        poll_fn(|cx| {
            node.poll_asked(cx);
            if let Some(observer) = &mut world.observer {
                observer.poll(cx, &|| node.node.measure(world.timer.now()));
            }
            let net = world.net.poll(cx, &mut net_events);
            let journal = world.journal.poll(cx, &mut journal_events);
            inputs.extend(journal_events.drain(..).map(from_journal));
            inputs.extend(net_events.drain(..).map(from_net));
            if let Some(coordinator) = &mut world.coordinator
                && coordinator.poll(cx, &mut coordinator_events).is_ready()
            {
                inputs.extend(coordinator_events.drain(..).map(Input::Coordinator));
            }
            if let Some(archive) = &mut world.archive
                && archive.poll(cx, &mut archive_events).is_ready()
            {
                inputs.extend(archive_events.drain(..).map(from_archive));
            }
            if let Some(access) = &mut world.access
                && let Poll::Ready(rules) = access.poll(cx)
            {
                inputs.push(Input::Access { rules });
            }
            if world.timer.poll_until(cx, deadline).is_ready() && deadline.take().is_some() {
                inputs.push(Input::Timer);
            }
            if !asked_to_stop && shutdown.as_mut().poll(cx).is_ready() {
                asked_to_stop = true;
                inputs.push(Input::Shutdown);
            }
            match (net, journal) {
                (Poll::Pending, Poll::Pending) if inputs.is_empty() => Poll::Pending,
                _ => Poll::Ready(()),
            }
        })
        .await;
        inputs.push(Input::EndOfTurn);
        let now = world.timer.now();
        if now >= clock_at {
            let shown = world.timer.wall_time();
            if world.timer.now().since(now) <= CLOCKS_APART {
                clock_at = now + CLOCK_EVERY;
            }
            if let Some(time) = shown {
                node.step(now, Input::Clock { time }, &mut effects);
            }
        }
        if now >= check_files_at {
            check_files_at = now + CHECK_FILES_EVERY;
            world.journal.check_files();
        }
        for input in inputs.drain(..) {
            node.step(now, input, &mut effects);
            if effects.len() >= TURN_INPUTS {
                node.step(now, Input::EndOfTurn, &mut effects);
                let names = node.node.log_names();
                if let Some(reason) =
                    perform(&mut world, &mut effects, &mut deadline, names, &mut report)
                {
                    return stopped(&mut node, reason, asked_to_stop, &mut report);
                }
            }
        }
        let names = node.node.log_names();
        if let Some(reason) = perform(&mut world, &mut effects, &mut deadline, names, &mut report) {
            if asked_to_stop {
                take_leave(&mut world).await;
            }
            return stopped(&mut node, reason, asked_to_stop, &mut report);
        }
        if let Some(observer) = &mut world.observer {
            observer.turned(now, &node.node);
        }
    }
}

/// Waits until the coordinator knows that the node stops, or for as long as that is worth it.
async fn take_leave<N, J, T: Timer>(world: &mut World<N, J, T>) {
    let Some(coordinator) = &mut world.coordinator else { return };
    let timer = &mut world.timer;
    let deadline = Some(timer.now() + FAREWELL);
    poll_fn(|cx| match coordinator.poll_finished(cx) {
        Poll::Pending => timer.poll_until(cx, deadline),
        Poll::Ready(()) => Poll::Ready(()),
    })
    .await;
}

/// Reports the end: an error, unless somebody wanted it.
fn stopped(
    node: &mut RecordedNode,
    reason: String,
    asked_to_stop: bool,
    report: &mut Reporter,
) -> String {
    let level = if asked_to_stop { Level::Info } else { Level::Error };
    if !asked_to_stop {
        node.failed();
    }
    let line = Report { level, partition: None, peer: None, text: reason.clone() };
    report(line, node.node.log_names());
    reason
}

fn perform<N: Net, J: JournalPort, T: Timer>(
    world: &mut World<N, J, T>,
    effects: &mut Vec<Effect>,
    deadline: &mut Option<Time>,
    names: &LogNames,
    report: &mut Reporter,
) -> Option<String> {
    let mut stop = None;
    for effect in effects.drain(..) {
        match effect {
            Effect::Connect { conn, address } => world.net.connect(conn, &address),
            Effect::Send { conn, frame } => world.net.send(conn, frame),
            Effect::Close { conn, .. } => world.net.close(conn),
            Effect::Append { entry, ticket } => world.journal.append(entry, ticket),
            Effect::Read { ticket, places } => world.journal.read(ticket, places),
            Effect::Release { below } => world.journal.release(below),
            Effect::ReplayFrom { segment } => world.journal.replay_from(segment),
            Effect::WakeAt(time) => *deadline = Some(time),
            Effect::Report(line) => report(line, names),
            Effect::Stop { reason } => stop = Some(reason),
            Effect::Coordinate(request) => {
                let coordinator = world.coordinator.as_mut();
                coordinator.expect("a node with a coordinator outside has a port").ask(request);
            }
            Effect::ReadArchive { ticket, read } => {
                let archive = world.archive.as_mut();
                archive.expect("a node that reads an archive has a port").read(ticket, read);
            }
            Effect::SearchArchive { ticket, creation, search } => {
                let archive = world.archive.as_mut();
                archive
                    .expect("a node that reads an archive has a port")
                    .search(ticket, creation, *search);
            }
            Effect::Index(job) => world.journal.index(job),
            Effect::RecordProtocol(version) => {
                if let Some(protocol) = &mut world.protocol {
                    protocol.record(version);
                }
            }
            Effect::LiftBounds { conn } => world.net.lift_bounds(conn),
        }
    }
    // The network first: a commit waits for another node's disk, which begins later than this one's.
    world.net.flush();
    world.journal.flush();
    stop
}

fn from_net(event: NetEvent) -> Input {
    match event {
        NetEvent::Opened { conn, identity, from } => Input::Opened { conn, identity, from },
        NetEvent::Received { conn, frame } => Input::Received { conn, frame },
        NetEvent::Closed { conn, reason } => Input::Closed { conn, reason },
        NetEvent::Refused { conn, reason } => Input::Refused { conn, reason },
    }
}

fn from_archive(ArchiveEvent { ticket, result }: ArchiveEvent) -> Input {
    Input::ArchiveRead { ticket, result }
}

fn from_journal(event: JournalEvent) -> Input {
    match event {
        JournalEvent::Durable { up_to, places } => Input::Durable { up_to, places },
        JournalEvent::Failed { error } => Input::JournalFailed { error },
        JournalEvent::Read { ticket, result } => Input::Read { ticket, result },
        JournalEvent::Index(event) => Input::Index(event),
        JournalEvent::Space { is_full } => Input::Space { is_full },
    }
}
