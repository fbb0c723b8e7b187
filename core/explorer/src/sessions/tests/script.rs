//! Runs test transcripts. The commands are defined in `core/explorer/src/sessions/script.rs`, except for `> show`, which
//! prints the current state.

use std::fmt::Write;

use waltz_io::transcript::{short, summary_text};
use waltz_leader::sequencer::Sequencer;
use waltz_protocol::id::SessionId;
use waltz_protocol::planted::Planted;

use crate::sessions::{Cluster, play};

/// Plays a transcript on a new cluster and compares what comes of it with what it says.
#[track_caller]
pub(super) fn check(transcript: &str) {
    let played = rewritten(transcript);
    if played != transcript {
        panic!("{}\nplayed:\n{played}", difference(transcript, &played));
    }
}

/// A transcript's story and commands, with what comes of them on a new cluster.
pub(super) fn rewritten(transcript: &str) -> String {
    let mut cluster = Cluster::new(3, Planted::NONE);
    let mut played = String::new();
    for line in transcript.lines().filter(|line| !line.starts_with("  ")) {
        writeln!(played, "{line}").unwrap();
        if let Some(command) = line.strip_prefix("> ") {
            let effects = match command {
                "show" => show(&cluster),
                _ => play(&mut cluster, command),
            };
            effects.iter().for_each(|line| writeln!(played, "  {line}").unwrap());
        }
    }
    played
}

fn difference(expected: &str, played: &str) -> String {
    let pairs = expected.lines().zip(played.lines());
    let same = pairs.take_while(|(expected, played)| expected == played).count();
    let line = |text: &str| text.lines().nth(same).unwrap_or("(the end)").to_owned();
    format!("line {}\n- {}\n+ {}", same + 1, line(expected), line(played))
}

fn show(cluster: &Cluster) -> Vec<String> {
    let session = |session: Option<SessionId>| session.map_or("none".to_owned(), |s| short(&s));
    let nodes = cluster.nodes.iter().map(|(node, rig)| match rig.replica() {
        Some(replica) => format!(
            "{}: promise {}, normal {}, log {}, low water {}",
            node.short(),
            session(replica.promise()),
            session(replica.normal()),
            summary_text(replica.summary()),
            replica.low_water()
        ),
        None => format!("{}: no replica", node.short()),
    });
    nodes.chain(cluster.sessions.values().map(|sequencer| session_text(sequencer))).collect()
}

fn session_text(sequencer: &Sequencer) -> String {
    let phase = sequencer.phase_text();
    let replicas = sequencer.replicas();
    let replicas = replicas.iter().map(|r| format!("{} {} at {}", r.node.short(), r, r.last));
    let replicas = replicas.collect::<Vec<_>>().join(", ");
    format!("{}: {phase}; {replicas}", short(&sequencer.session()))
}
