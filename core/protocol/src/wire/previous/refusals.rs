//! The refusals that protocol 14 sends as English sentences. Programs of the previous release compare these sentences,
//! so they must not follow changes of the current messages.

use crate::wire::{AppendRefusal, OperatorRefusal, OverLimit, ReadOnly, ServerReply};

const APPEND_SENTENCES: [(AppendRefusal, &str); 4] = [
    (
        AppendRefusal::OverLimit(OverLimit::Condition),
        "its condition has too many alternatives, events and locks",
    ),
    (
        AppendRefusal::ReadOnly(ReadOnly::BeingRestored),
        "the cluster is a copy of an archive, and takes no appends until `waltz restore` has ended",
    ),
    (
        AppendRefusal::ReadOnly(ReadOnly::Sealed),
        "the cluster is sealed, because another cluster replaces it: append there, or run `waltz admin cluster seal \
         --undo`",
    ),
    (
        AppendRefusal::ReadOnly(ReadOnly::BeingDeleted),
        "the log is being deleted. If `waltz admin log delete` was interrupted, run it again, or add --cancel to keep \
         the log",
    ),
];

const OPERATOR_SENTENCES: [(OperatorRefusal, &str); 2] = [
    (OperatorRefusal::NoRoom, "too few of the partition's disks have room"),
    (OperatorRefusal::GroupFenced, "another node coordinates this consumer group"),
];

/// A refusal for size is a number, one of these units, this separator and the limit.
const BEFORE_LIMIT: &str = "; the server takes ";
const RECORD_UNIT: &str = "bytes";
const GROUP_UNIT: &str = "bytes in an atomic group";
const LOCKS_UNIT: &str = "locks";

/// Replaces a refusal that protocol 14 lacks with its sentence.
pub(super) fn to_sentence(reply: &mut ServerReply) {
    match reply {
        ServerReply::AppendRefused { reason, .. } => {
            let sentence = size_sentence(reason).or_else(|| sentence_of(&APPEND_SENTENCES, reason));
            if let Some(sentence) = sentence {
                *reason = AppendRefusal::Other(sentence);
            }
        }
        ServerReply::Operated { result: Err(refusal), .. } => {
            if let Some(reason) = sentence_of(&OPERATOR_SENTENCES, refusal) {
                *refusal = OperatorRefusal::Refused { reason };
            }
        }
        _ => {}
    }
}

/// Undoes [`to_sentence`].
pub(super) fn from_sentence(reply: &mut ServerReply) {
    match reply {
        ServerReply::AppendRefused { reason, .. } => {
            let AppendRefusal::Other(sentence) = reason else { return };
            let typed = size_refusal(sentence).or_else(|| refusal_of(&APPEND_SENTENCES, sentence));
            if let Some(typed) = typed {
                *reason = typed;
            }
        }
        ServerReply::Operated { result: Err(refusal), .. } => {
            let OperatorRefusal::Refused { reason } = refusal else { return };
            if let Some(typed) = refusal_of(&OPERATOR_SENTENCES, reason) {
                *refusal = typed;
            }
        }
        _ => {}
    }
}

fn sentence_of<T: PartialEq>(table: &[(T, &str)], refusal: &T) -> Option<String> {
    table.iter().find(|(one, _)| one == refusal).map(|(_, sentence)| (*sentence).to_owned())
}

fn refusal_of<T: Clone>(table: &[(T, &str)], sentence: &str) -> Option<T> {
    table.iter().find(|(_, one)| *one == sentence).map(|(refusal, _)| refusal.clone())
}

fn size_sentence(refusal: &AppendRefusal) -> Option<String> {
    let (size, unit, limit) = match *refusal {
        AppendRefusal::OverLimit(OverLimit::Record { bytes, limit }) => (bytes, RECORD_UNIT, limit),
        AppendRefusal::OverLimit(OverLimit::Group { bytes, limit }) => (bytes, GROUP_UNIT, limit),
        AppendRefusal::OverLimit(OverLimit::Locks { locks, limit }) => (locks, LOCKS_UNIT, limit),
        _ => return None,
    };
    Some(format!("{size} {unit}{BEFORE_LIMIT}{limit}"))
}

fn size_refusal(sentence: &str) -> Option<AppendRefusal> {
    let (size, limit) = sentence.split_once(BEFORE_LIMIT)?;
    let (size, unit) = size.split_once(' ')?;
    let size = size.parse().ok()?;
    let limit = limit.parse().ok()?;
    Some(AppendRefusal::OverLimit(match unit {
        RECORD_UNIT => OverLimit::Record { bytes: size, limit },
        GROUP_UNIT => OverLimit::Group { bytes: size, limit },
        LOCKS_UNIT => OverLimit::Locks { locks: size, limit },
        _ => return None,
    }))
}
