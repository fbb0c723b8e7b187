//! The rules for decoding changes, which need no client.

use bytes::Bytes;
use waltz_client::untyped_entities::{Loss, RecordedChange, change_losses, recorded_changes};

use crate::value::call::Call;
use crate::value::fault::Fault;
use crate::value::{Arguments, Value, list};

/// Takes a stored change, the result of decoding and encoding it, and the retired paths. Lists each [`Loss`] as its message
/// and its probe.
pub(crate) fn losses(mut arguments: Arguments) -> Result<Call, Fault> {
    let (stored, again) = (arguments.bytes("a change")?, arguments.bytes("a change")?);
    let retired = arguments.each("retired fields", |it| it.text("a retired field"))?;
    let losses = change_losses(&stored, &again, &retired).into_iter();
    let losses = losses.map(|Loss { message, probe }| list![message, probe.map(Bytes::from)]);
    Ok(Call::answer(losses.collect::<Value>()))
}

/// Takes a kind and a recording. Lists the place, the key and the JSON of each change.
pub(crate) fn recorded(mut arguments: Arguments) -> Result<Call, Fault> {
    let (kind, text) = (arguments.text("the kind")?, arguments.text("the recording")?);
    let unusable = |reason| Fault::invalid(format!("the recording is unusable: {reason}"));
    let changes = recorded_changes(&kind, &text).map_err(unusable)?.into_iter();
    let changes = changes.map(|RecordedChange { place, key, json }| list![place, key, json]);
    Ok(Call::answer(changes.collect::<Value>()))
}
