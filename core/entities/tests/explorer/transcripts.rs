//! Golden tests. Each transcript has the commands of a story, and below each command all that happens, with its time in
//! milliseconds.
//!
//! After a change of the rules, `cargo test -p waltz-entities rewrite -- --ignored` writes down what happens now, and the
//! diff shows what has changed.

use waltz_protocol::planted::Planted;

use crate::script::play;

#[track_caller]
fn check(transcript: &str) {
    let played = play(transcript, Planted::NONE, true).0;
    let same = transcript.lines().zip(played.lines()).take_while(|(old, new)| old == new).count();
    assert!(played == transcript, "line {} differs; played:\n{played}", same + 1);
}

macro_rules! transcripts {
    ($($name:ident)*) => {
        $(
            #[test]
            fn $name() {
                check(include_str!(concat!("transcripts/", stringify!($name), ".txt")));
            }
        )*

        #[test]
        #[ignore = "it writes into the sources"]
        #[expect(clippy::disallowed_methods, reason = "a tool, not a machine")]
        fn rewrite() {
            let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/explorer/transcripts");
            $(
                let transcript = include_str!(concat!("transcripts/", stringify!($name), ".txt"));
                let path = format!("{folder}/{}.txt", stringify!($name));
                std::fs::write(path, play(transcript, Planted::NONE, true).0).unwrap();
            )*
        }
    };
}

transcripts! {
    shared_round
    stale_refusal
    rejections
    names
    colliding_names
    record_limit
    lower_limit
    timeouts
    abandoned_search
    blocked_entity
    slow_instance
    dead_claimant
    job_keeps_place
}
