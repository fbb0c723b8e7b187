//! Golden tests. Each transcript has the commands of a story, and below each command all that happens, with its time in
//! milliseconds.
//!
//! After a change of the rules, `cargo test -p waltz-workers rewrite -- --ignored` writes down what happens now, and the
//! diff shows what has changed.

use waltz_protocol::planted::Planted;

use crate::script::play;

#[track_caller]
fn check(transcript: &str) {
    let played = play(transcript, Planted::NONE, true);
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
                std::fs::write(path, play(transcript, Planted::NONE, true)).unwrap();
            )*
        }
    };
}

transcripts! {
    batching
    retry_in_order
    paused_owner
    cancelled_timer
    messages
    conflict
    poison
    lent_slot
    orderly_close
    close_timeout
    rollback
    schedule
}
