//! Turns the transactions that a read model gets into the calls of its functions.

use waltz_client::untyped_entities::{ChangeRun, ReadModelStep, ResolvedChange, steps_of_resolved};

use crate::value::call::Call;
use crate::value::fault::Fault;
use crate::value::{Arguments, Value, list};

/// Takes a read model's kinds and whether it has a function for erasures, and lists the events that its database declares.
pub(crate) fn events(mut arguments: Arguments) -> Result<Call, Fault> {
    let kinds = arguments.each("kinds", |it| it.text("a kind"))?;
    let handles_erasures = arguments.flag("whether erasures are handled")?;
    Ok(Call::answer(Value::from_iter(waltz_client::read_model_events(&kinds, handles_erasures))))
}

/// Takes a list with the partition, event and data of each transaction, and lists the steps. An erasure is the person's id.
/// A [`ChangeRun`] is a list of its kind's index, its partition, its number of partitions, its suspect and its changes.
/// Each change is a list of its key, its JSON, whether decoding is strict, and the index of its transaction.
pub(crate) fn steps(mut arguments: Arguments) -> Result<Call, Fault> {
    let transactions = arguments.each("transactions", |it| {
        let mut fields = it.list("a transaction")?;
        Ok((fields.partition()?, fields.optional(|it| it.text("an event"))?, fields.bytes("data")?))
    })?;
    let transactions = transactions
        .iter()
        .map(|(partition, event, data)| (*partition, event.as_deref(), data.clone()));
    let steps = steps_of_resolved(transactions).map_err(Fault::failed)?;
    Ok(Call::answer(steps.into_iter().map(encode).collect::<Value>()))
}

fn encode(step: ReadModelStep) -> Value {
    match step {
        ReadModelStep::Erasure(person) => person.into(),
        ReadModelStep::Changes(ChangeRun { kind, partition, partitions, changes, suspect }) => {
            let encode = |ResolvedChange { key, json, is_strict, transaction }| {
                list![key, json, is_strict, transaction as u64]
            };
            let changes: Value = changes.into_iter().map(encode).collect();
            list![kind as u64, partition, partitions, suspect, changes]
        }
    }
}
