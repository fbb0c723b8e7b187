//! A bounded model checker for the replication protocol. It explores all orders of events breadth-first, and prints the
//! shortest counterexample as a transcript.
//!
//! A state consists of all state machines, disks and in-flight messages, and the oracle. Its transitions are
//! [commands](super::script). The initial state bounds the number of records, quorum rounds and faults; within these
//! bounds the search is complete. Of two commands that commute only one order is tried, using sleep sets (Godefroid
//! 1996).
//!
//! A replica set change and a failover together take too many messages for that. Their starts are explored in round
//! trips, to the end: a failover begins at every step of the change, and both sessions proceed in every order.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use waltz_protocol::planted::Planted;

use super::cluster::Cluster;
use super::oracle::Oracle;
use super::script::{effects, epoch, obey};
use super::shared::fingerprint;
use crate::explore::{Broken, caught};

/// A start's name, the commands that lead there, and how those begin that may follow once each, beside
/// all that follows by itself.
type Beginning = (&'static str, &'static str, &'static [&'static str]);

/// From the simplest on.
const BEGINNINGS: [Beginning; 7] = [
    ("new", "open s1; open s2 at n2", &["append s1", "append s2"]),
    ("open", "open s1; settle; open s2 at n2", &["append s1", "append s2"]),
    ("round", "open s1; settle; open s2 at n2", &["confirm s1", "append s2"]),
    // Record 0 is committed by n1 and n2; n3 has not heard of anything yet.
    (
        "half-joined",
        "open s1; settle n1 n2; append s1 1; settle n1 n2; open s2 at n2",
        &["append s1", "append s2"],
    ),
    // Record 0 is committed on all; record 1 is durable on n1 alone.
    (
        "tail",
        "open s1; settle; append s1 1; settle; append s1 1; settle n1; open s2 at n2",
        &["append s2"],
    ),
    // n1 alone has records 1 and 2 of a session that is gone; n2 and n3 have committed another record
    // 1 in the next one, which is open; a third session begins.
    (
        "diverged",
        "open s1; settle; append s1 1; settle; append s1 1; append s1 1; settle n1; stop s1; \
         open s2 at n2; settle n2 n3; append s2 1; settle n2 n3; open s3 at n3",
        &["append s2", "append s3"],
    ),
    // Record 0 is committed by n1 and n2. Their session is gone; of the next one n2 has joined and n3,
    // which lacks the record, has promised; a third session begins.
    (
        "double-failover",
        "open s1; settle n1 n2; append s1 1; settle n1 n2; stop s1; open s2 at n2; \
         deliver s2 n2 1; sync n2; deliver n2 s2 1; deliver s2 n3 1; sync n3; deliver n3 s2 1; \
         deliver s2 n2 1; deliver n2 s2 1; deliver s2 n2 1; open s3 at n3",
        &["append s2", "append s3"],
    ),
];

/// Starts in which s1 changes the replica set. The requests of s2, which knows only the first set, may arrive at any time.
/// Where there are four nodes, s2 does not reach n1, which has served s1.
const CHANGES: [Beginning; 4] = [
    (
        "add",
        "spare n4; open s1; settle; append s1 1; settle; aim s1 n1 n2 n3 n4; open s2 n2 n3 n4",
        &["append s1"],
    ),
    ("remove", "open s1; settle; aim s1 n1 n2; open s2 at n2", &["append s1", "append s2"]),
    ("replace", "spare n4; open s1; settle; aim s1 n1 n2 n4; open s2 n2 n3 n4", &["append s1"]),
    // Each session is told to make another change, as when an operator corrects a request.
    (
        "rival-changes",
        "spare n4; open s1; settle; aim s1 n1 n2 n3 n4; open s2 n2 n3 n4; aim s2 n2 n3",
        &["append s2"],
    ),
];

/// In words, and as commands. A node that is killed may have written some of what it had not synced.
const FAULTS: [(&str, &[&str]); 4] = [
    ("none", &[]),
    ("a reset", &["reset"]),
    ("a crash", &["kill"]),
    ("a crash and a reset", &["kill", "reset"]),
];

/// Where an exploration begins, and what may happen from then on.
#[derive(Debug, Clone)]
pub struct Start {
    /// Its name.
    pub name: &'static str,
    /// The faults that may follow, in words.
    pub faults: &'static str,
    /// Whether a step is a whole round trip, and not one message or sync.
    pub is_in_round_trips: bool,
    story: &'static str,
    once: Vec<&'static str>,
}

/// What an exploration found.
#[derive(Debug, Clone, Default)]
pub struct Exploration {
    /// Different states.
    pub states: usize,
    /// Steps taken; many lead to states that are known.
    pub steps: usize,
    /// Every state within so many steps of the start was looked at.
    pub depth: usize,
    /// Whether there are no others.
    pub is_complete: bool,
    /// How often it came to what it is for.
    pub tally: BTreeMap<&'static str, u64>,
    /// The shortest story that breaks a promise.
    pub counterexample: Option<Counterexample>,
}

/// A story that breaks a promise.
#[derive(Debug, Clone)]
pub struct Counterexample {
    /// What is broken, in words.
    pub what: String,
    /// Its steps after the start.
    pub steps: usize,
    /// All of it.
    pub transcript: String,
}

impl Start {
    /// The replica set changes, and then the others with every kind of faults, fewest faults first.
    pub fn all() -> Vec<Self> {
        let with = |(faults, more): (&'static str, &[&'static str])| {
            BEGINNINGS.map(|(name, story, once)| {
                let once = [once, more].concat();
                Self { name, faults, is_in_round_trips: false, story, once }
            })
        };
        let changes = CHANGES.map(|(name, story, once)| Self {
            name,
            faults: "none",
            is_in_round_trips: true,
            story,
            once: once.to_vec(),
        });
        changes.into_iter().chain(FAULTS.into_iter().flat_map(with)).collect()
    }

    /// Visits every state up to so many steps away, nearest first, until a promise is broken or
    /// `goes_on`, which is told how many states are known, says no.
    pub fn explore(
        &self,
        planted: Planted,
        depth: usize,
        goes_on: &dyn Fn(usize) -> bool,
    ) -> Exploration {
        let mut found = Exploration::default();
        let first = State::new(self, planted);
        let mut known = BTreeSet::from([fingerprint(&first)]);
        // For each state: the one it came of, and by which of the commands there.
        let mut links = vec![(0, 0)];
        let mut level = vec![(0, Vec::new(), first)];
        let told = self.story.split("; ").count();
        let farthest = told.saturating_add(depth);
        for distance in 1..=farthest {
            let mut next = Vec::new();
            let known_before = links.len();
            for (number, mut asleep, state) in level {
                if !goes_on(found.states) {
                    return found;
                }
                for (choice, command) in state.commands().into_iter().enumerate() {
                    if asleep.contains(&command) {
                        continue;
                    }
                    let mut after = state.clone();
                    if after.step(&command).is_err() {
                        found.counterexample = Some(self.tell(planted, &links, (number, choice)));
                        return found;
                    }
                    let events = std::mem::take(&mut after.cluster.events);
                    if distance > told {
                        found.steps += 1;
                        events.iter().for_each(|event| event.count(&mut found.tally));
                    }
                    if known.insert(fingerprint(&after)) {
                        // The farthest states are most of all, and nothing follows from them.
                        if distance < farthest {
                            let still = asleep.iter().filter(|other| commute(other, &command));
                            next.push((links.len(), still.cloned().collect(), after));
                        }
                        links.push((number, choice));
                        found.states = links.len().saturating_sub(told);
                    }
                    asleep.push(command);
                }
            }
            found.depth = distance.saturating_sub(told);
            found.is_complete = links.len() == known_before;
            if found.is_complete {
                break;
            }
            level = next;
        }
        found
    }

    /// Plays the story again that ends with this choice, and writes it down.
    fn tell(
        &self,
        planted: Planted,
        links: &[(usize, usize)],
        last: (usize, usize),
    ) -> Counterexample {
        let back = successors(Some(last), |(number, _)| (*number > 0).then(|| links[*number]));
        let choices: Vec<_> = back.map(|(_, choice)| choice).collect();
        let steps = choices.len().saturating_sub(self.story.split("; ").count());
        let mut state = State::new(self, planted);
        let mut lines = Vec::new();
        let mut what = String::new();
        for choice in choices.into_iter().rev() {
            let command = state.commands().swap_remove(choice);
            what = state.step(&command).err().unwrap_or_default();
            lines.push(format!("> {command}"));
            lines.extend(
                effects(&mut state.cluster, &command).iter().map(|line| format!("  {line}")),
            );
        }
        lines.push(format!("# {what}"));
        Counterexample { what, steps, transcript: lines.join("\n") }
    }
}

/// Whether two commands, when both can be given, lead to the same state in either order. Messages are
/// taken from one end of a queue and added at the other; sessions meet in what they promise.
fn commute(one: &str, other: &str) -> bool {
    let (Some(one), Some(other)) = (machine(one), machine(other)) else { return false };
    one != other && (one.starts_with('n') || other.starts_with('n'))
}

/// The one machine that a command moves; none where it is better not to rely on that.
fn machine(command: &str) -> Option<&str> {
    match command.split(' ').collect::<Vec<_>>()[..] {
        ["deliver", _, to, _] => Some(to),
        ["append" | "confirm", session, _] | ["wait", session] => Some(session),
        ["sync", node] => Some(node),
        _ => None,
    }
}

/// Everything, at one moment.
#[derive(Debug, Clone, Hash)]
struct State {
    /// What is left of the start's story.
    ahead: &'static str,
    is_in_round_trips: bool,
    once: Vec<&'static str>,
    cluster: Cluster,
    oracle: Oracle,
}

impl State {
    fn new(start: &Start, planted: Planted) -> Self {
        let cluster = Cluster::new(3, planted);
        let oracle = Oracle::new(&cluster);
        let Start { story: ahead, is_in_round_trips, .. } = *start;
        Self { ahead, is_in_round_trips, once: start.once.clone(), cluster, oracle }
    }

    /// What can happen next, always in the same order.
    fn commands(&self) -> Vec<String> {
        let mut commands = Vec::new();
        if !self.ahead.is_empty() {
            commands.extend(self.ahead.split("; ").next().map(str::to_owned));
            return commands;
        }
        // Whatever follows the end of a session also follows if that session merely takes no more steps.
        if self.is_in_round_trips && self.cluster.sessions.len() < 2 {
            return commands;
        }
        for (number, connection) in &self.cluster.connections {
            let epoch = connection.epoch;
            let node = connection.node;
            let session = format!("s{epoch}");
            let name = node.short();
            if !connection.is_up {
                let lost = self.cluster.lost(epoch, node);
                let which = lost.iter().take_while(|other| *other <= number).count();
                commands.push(format!("late {session} {name} 1 of {which}"));
                continue;
            }
            if !connection.requests.is_empty() {
                commands.push(match self.is_in_round_trips {
                    true => format!("exchange {session} {name}"),
                    false => format!("deliver {session} {name} 1"),
                });
            }
            if !connection.answers.is_empty() {
                commands.push(format!("deliver {name} {session} 1"));
            }
            if connection.is_dead {
                commands.push(format!("cut {session} {name}"));
            } else if self.once.contains(&"reset") {
                commands.push(format!("reset {session} {name}"));
            }
        }
        for (epoch, sequencer) in &self.cluster.sessions {
            let session = format!("s{epoch}");
            let is_its = |once: &&&str| sequencer.is_open() && once.ends_with(&session);
            commands.extend(self.once.iter().filter(is_its).map(|once| format!("{once} 1")));
            if self.is_in_round_trips {
                continue;
            }
            commands.extend(sequencer.deadline().map(|_| format!("wait {session}")));
            let nodes = self.cluster.nodes.keys();
            let away = nodes.filter(|node| !self.cluster.is_linked(*epoch, **node));
            commands.extend(away.map(|node| format!("link {session} {}", node.short())));
        }
        for (node, rig) in &self.cluster.nodes {
            let name = node.short();
            let unsynced = self.cluster.unsynced(*node);
            commands.extend((unsynced > 0).then(|| format!("sync {name}")));
            commands.extend((!rig.reads.is_empty()).then(|| format!("finish read {name}")));
            if self.once.contains(&"kill") {
                commands.extend((0..=unsynced).map(|kept| format!("kill {name} {kept}")));
            }
        }
        commands
    }

    /// Does this, and checks what came of it. What happened is left in the cluster's events.
    fn step(&mut self, command: &str) -> Result<(), Broken> {
        caught(|| {
            if !self.ahead.is_empty() {
                self.ahead = self.ahead.split_once("; ").map_or("", |(_, rest)| rest);
            } else if let Some(at) = self.once.iter().position(|once| command.starts_with(once)) {
                self.once.remove(at);
            }
            let confirmed = command.strip_prefix("confirm ").and_then(|it| it.strip_suffix(" 1"));
            if let Some(session) = confirmed {
                self.oracle.asked(self.cluster.sessions[&epoch(session)].session(), 1);
            }
            obey(&mut self.cluster, command);
            // A node notices at once that nothing more comes of a connection.
            for number in self.cluster.connections_of(|c| !c.is_up && c.requests.is_empty()) {
                self.cluster.deliver_request(number);
            }
            self.oracle.check(&self.cluster)
        })
    }
}
