//! Writers without the entities' code, as behind the HTTP routes: they read changes, decide by themselves, and append on
//! condition of the versions that they have read.

use waltz_client::Mark;
use waltz_client::operator::entities::{self, InspectError, Inspector, PageOptions, Write};
use waltz_core::id::ClientId;

use super::model::{Change, EntityId, Ledger, Note};
use super::observations::Caller;
use super::request::{Answer, Decision, OnShortage, Request};
use super::service::{Service, answer_of};

impl<N: Note> Service<N> {
    /// Makes one attempt. There is no call unless the entities can be read, and have the funds.
    pub(super) async fn write_remotely(
        &self,
        legs: Vec<(EntityId, Option<i64>)>,
    ) -> Option<Answer> {
        let inspector = Inspector::new(&self.client);
        let (mut states, mut writes) = (Vec::new(), Vec::new());
        for (id, _) in &legs {
            let entity = entities::EntityId::new(id.kind, id.key);
            let partition = inspector.locate(&entity).await.ok()??;
            (partition == id.partition(self.partitions)).then_some(())?;
            let (version, state) = read(&inspector, &entity).await?;
            states.push(state);
            writes.push(Write { entity, version, changes: Vec::new() });
        }
        let versions = writes.iter().map(|write| write.version).collect();
        let decision =
            Decision { on_shortage: OnShortage::Decline, versions, ..Decision::on(legs) };
        decision.run(0, &states).filter(|_| decision.may_append())?;
        let layout = inspector.kinds().await.ok()?.remove(decision.legs[0].0.kind)?;
        (layout.partitions == self.partitions).then_some(())?;
        // These calls have no order with the instance's own.
        let client = ClientId(self.observations.lock().calls.len() as u64);
        let caller = Caller { client, partitions: self.partitions, reads_notes: true };
        let call = self.observations.begin(caller, Request::Decide(decision.clone()));
        let began = self.client.clock().now();
        for (write, posting) in writes.iter_mut().zip(decision.run(call, &states)?) {
            let json = |it| serde_json::to_vec(&Change::<u64>::Post(it, String::new()));
            write.changes.extend(posting.map(|it| json(it).expect("it has numbers").into()));
        }
        let answer = match inspector.append(&writes, None, None).await {
            Ok(_) => Answer::Decided(states),
            Err(InspectError::Stale { .. } | InspectError::Blocked { .. }) => Answer::Stale,
            Err(InspectError::Failed(error)) => answer_of(error),
            Err(error) => panic!("the entities were located, but their write fails: {error}"),
        };
        self.observations.end(call, answer.clone(), self.client.clock().now().since(began));
        Some(answer)
    }
}

/// Returns `None` if the entity is blocked, or can't be read at the moment.
async fn read(inspector: &Inspector, entity: &entities::EntityId) -> Option<(Mark, Ledger)> {
    let (mut options, mut state) = (PageOptions::default(), Ledger::default());
    loop {
        let page = inspector.changes(entity, options).await.ok()?;
        for entry in page.entries {
            entry.unreadable.is_none().then_some(())?;
            for change in entry.changes {
                state = state.after(&serde_json::from_str::<Change<u64>>(&change).ok()?).ok()?;
            }
        }
        options.cursor = page.next;
        if options.cursor.is_none() {
            return Some((page.version, state));
        }
    }
}
