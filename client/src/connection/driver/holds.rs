//! Registers a worker's retention hold before a client appends a timer or message for it. Otherwise a worker that
//! has never started would not be listed, and retention would drop its timers. If the hold can't be registered, nothing
//! is appended.
//!
//! A plain append keeps its place among the client's appends meanwhile. A decision waits after its execution.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::OnceCell;
use waltz_core_client::{CallId, ClientEffect, ClientInput, ClientMachine, Draft};
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::time::Time;
use waltz_protocol::wire::{AppendRefusal, OperatorRefusal};

use super::{Driver, Event};
use crate::connection::client::Client;
use crate::connection::dynamic::Ran;
use crate::connection::shared::Shared;
use crate::values::classify::{Classify, ErrorKind};
use crate::values::envelope::{MESSAGE, STATE_CONSUMER, TIMER, is_valid_name};
use crate::values::error::{AppendError, OnceError, OperateError, RefusedAppend};

/// A hold is registered again after this time, because an operator may have removed it.
const REMEMBERED: Duration = Duration::from_secs(60);
/// After this time without an answer, the client asks the partition's server whether the hold exists already. So timers
/// and messages keep working while the coordinator is unavailable.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The holds that a client has registered recently, or is registering.
#[derive(Default)]
struct Holds(Mutex<Recent>);

#[derive(Default)]
struct Recent {
    /// Concurrent calls share one registration through its cell.
    registrations: BTreeMap<(PartitionId, String), Arc<OnceCell<()>>>,
    since: Time,
}

/// Returns the registration of a worker's hold, which is initialized once it has succeeded.
fn registration(
    shared: &Shared,
    partition: PartitionId,
    worker: &str,
    now: Time,
) -> Arc<OnceCell<()>> {
    let holds = shared.extensions.get::<Holds>();
    let mut recent = holds.0.lock().unwrap_or_else(PoisonError::into_inner);
    if now.since(recent.since) >= REMEMBERED {
        *recent = Recent { registrations: BTreeMap::new(), since: now };
    }
    recent.registrations.entry((partition, worker.to_owned())).or_default().clone()
}

/// The workers of a draft's timers and messages.
fn workers_of(draft: &Draft) -> impl Iterator<Item = &str> {
    draft
        .members()
        .filter(|member| matches!(member.labels.event(), Some(TIMER | MESSAGE)))
        .filter_map(|member| member.labels.get("worker").filter(|name| is_valid_name(name)))
}

/// Whether a draft has to wait for the registration of a hold.
pub(super) fn are_missing(
    shared: &Shared,
    partition: PartitionId,
    draft: &Draft,
    now: Time,
) -> bool {
    workers_of(draft).any(|worker| !registration(shared, partition, worker, now).initialized())
}

/// Registers the missing holds of what a decision wants to append.
pub(super) async fn register_for(
    client: &Client,
    partition: PartitionId,
    ran: &Ran,
) -> Result<(), OnceError> {
    let Ran::Append { draft, .. } = ran else { return Ok(()) };
    let workers = workers_of(draft).map(str::to_owned).collect();
    Ok(Box::pin(register_all(client, partition, workers)).await?)
}

async fn register_all(
    client: &Client,
    partition: PartitionId,
    workers: Vec<String>,
) -> Result<(), AppendError> {
    for worker in workers {
        let consumer = format!("{STATE_CONSUMER}{worker}");
        let registration = registration(&client.shared, partition, &worker, client.clock().now());
        let registering = registration.get_or_try_init(|| register(client, partition, &consumer));
        let unheld = |cause: &str| {
            format!(
                "retention could drop a timer or message for worker {worker:?}, because its consumer {consumer} can't be \
                 registered: {cause}"
            )
        };
        return Err(match client.within(client.mount_timeout, registering).await {
            Ok(Some(Ok(()))) => continue,
            Ok(None) => {
                let reason = unheld("the partition has no server that reaches the coordinator");
                AppendError::TimedOut { partition, reason }
            }
            Ok(Some(Err(OperateError::Closed))) | Err(_) => AppendError::Closed,
            Ok(Some(Err(OperateError::Denied(refusal)))) => {
                AppendError::Refused(RefusedAppend::Server(AppendRefusal::Access(refusal)))
            }
            Ok(Some(Err(error))) if error.kind() == ErrorKind::NotFound => {
                AppendError::NotMounted(partition)
            }
            Ok(Some(Err(error))) => AppendError::invalid(unheld(&error.to_string())),
        });
    }
    Ok(())
}

/// Registers a hold, and retries all temporary errors. An existing hold is not moved.
async fn register(
    client: &Client,
    partition: PartitionId,
    consumer: &str,
) -> Result<(), OperateError> {
    let is_listed = || async {
        let listing = client.within(ANSWER_TIMEOUT, client.held_mark(partition, consumer));
        matches!(listing.await, Ok(Some(Ok(Some(_)))))
    };
    loop {
        let mut advancing = pin!(client.advance(partition, consumer.to_owned(), Mark::NONE, None));
        let advanced = loop {
            match client.within(ANSWER_TIMEOUT, advancing.as_mut()).await? {
                Some(advanced) => break advanced,
                None if is_listed().await => return Ok(()),
                None => {}
            }
        };
        match advanced {
            Ok(()) | Err(OperateError::Refused(OperatorRefusal::ConsumerAt { .. })) => {
                return Ok(());
            }
            Err(_) if is_listed().await => return Ok(()),
            Err(error) if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::TimedOut) => {
                client.pause(RETRY_PAUSE).await?;
            }
            Err(error) => return Err(error),
        }
    }
}

/// The result of registering the holds of a plain append.
pub(crate) struct Registered {
    call: CallId,
    partition: PartitionId,
    result: Result<(), AppendError>,
}

impl Driver {
    /// Has the state machine withhold a plain append while its missing holds are registered.
    #[inline]
    pub(super) fn withhold_for_holds(
        &self,
        machine: &mut ClientMachine,
        now: Time,
        call: CallId,
        partition: PartitionId,
        draft: &Draft,
    ) {
        let has_labels = !draft.labels.is_empty() || !draft.labels.preceding.is_empty();
        if !has_labels || !are_missing(&self.shared, partition, draft, now) {
            return;
        }
        machine.withhold(call);
        // Without either, the client is closing, which ends the call.
        let Some((client, events)) = self.handle().zip(self.sender.clone()) else { return };
        let workers = workers_of(draft).map(str::to_owned).collect();
        self.runtime.spawn(async move {
            let result = register_all(&client, partition, workers).await;
            let registered = Box::new(Registered { call, partition, result });
            // The driver may have been dropped with its runtime.
            let _ = events.send(Event::HoldsRegistered(registered));
        });
    }

    /// Lets a withheld append be sent, or cancels it if a hold could not be registered.
    pub(super) fn release_append(
        &mut self,
        machine: &mut ClientMachine,
        now: Time,
        Registered { call, partition, result }: Registered,
        effects: &mut Vec<ClientEffect>,
    ) {
        if let Err(error) = result
            && self.slots.get_mut(call).is_some()
        {
            self.hold_errors.insert(call, error);
            machine.step(now, ClientInput::Cancel { call, partition }, effects);
        }
        machine.release(partition, call);
    }
}
