//! Refuses writes, with error codes that clients do not retry.

use waltz_client::errors::ClientError;

use crate::Caller;
use crate::caller::including;
use crate::error::Disconnect;
use crate::error::ErrorCode::{PolicyViolation, TransactionalIdAuthorizationFailed};
use crate::wire::Writer;
use crate::wire::request::Write;

const APPEND: &str = "Waltz's Kafka listener is read-only: append with a Waltz client or over HTTP, where locks are checked";
const ADMIN: &str = "Waltz's Kafka listener is read-only: change logs with `waltz admin log`";
const TOPIC_ALREADY_EXISTS: i16 = 36;

/// Clients that create a topic unless it exists go on after `TOPIC_ALREADY_EXISTS`, and fail after any other error.
pub(super) async fn create_topics(
    caller: &Caller,
    names: Vec<String>,
    w: &mut Writer,
) -> Result<(), ClientError> {
    let topics = caller.topics(including(&names)).await?;
    w.throttle(2).array(names, |w, name| {
        let (code, message) = match topics.get(&name) {
            Ok(_) => (TOPIC_ALREADY_EXISTS, "a log with this name already exists"),
            Err(_) => (PolicyViolation as i16, ADMIN),
        };
        w.string(&name).i16(code).since(1, |w| w.string(message))
    });
    Ok(())
}

pub(super) fn answer(write: Write, w: &mut Writer) -> Result<(), Disconnect> {
    match write {
        Write::Produce { acks: 0, .. } => return Err(Disconnect::UnacknowledgedProduce),
        Write::Produce { topics, .. } => {
            tracing::warn!("refused the records of a Kafka producer: {APPEND}");
            w.by_topic(topics, |w, ()| {
                // No base offset, append time or start offset.
                w.error(PolicyViolation).i64(-1).since(2, |w| w.i64(-1)).since(5, |w| w.i64(-1));
                w.since(8, |w| w.empty_array().string(APPEND))
            })
            .throttle(1)
        }
        // This response has no message. So an idempotent producer gets an id, and the explanation with its first record.
        Write::InitProducerId { is_transactional } => w
            .throttle(0)
            .error(is_transactional.then_some(TransactionalIdAuthorizationFailed))
            .i64(0)
            .i16(0),
        Write::FindTransactionCoordinator => w
            .throttle(1)
            .error(TransactionalIdAuthorizationFailed)
            .string(APPEND)
            .i32(-1)
            .string("")
            .i32(-1),
        Write::DeleteTopics(topics) => refuse_topics(w.throttle(1), topics, 5),
        Write::CreatePartitions(topics) => refuse_topics(w.throttle(0), topics, 0),
        Write::DeleteRecords(topics) => {
            w.throttle(0).by_topic(topics, |w, _| w.i64(-1).error(PolicyViolation))
        }
        Write::AlterConfigs(resources) => w.throttle(0).array(resources, |w, (kind, name)| {
            w.error(PolicyViolation).string(ADMIN).i8(kind).string(&name)
        }),
    };
    Ok(())
}

fn refuse_topics(w: &mut Writer, topics: Vec<String>, message_since: i16) -> &mut Writer {
    w.array(topics, |w, topic| {
        w.string(&topic).error(PolicyViolation).since(message_since, |w| w.string(ADMIN))
    })
}
