//! Parses the arguments of an append: data, labels, locks, conditions, timeout and retries.

use std::time::Duration;

use bytes::Bytes;
use waltz_client::{
    Alternative, AppendRequest, EmptyCondition, LockId, LockKind, Query, ReservedLabel,
    SubmitOptions, TransactionBuilder,
};

use crate::fault::Fault;
use crate::value::{Arguments, Value};

/// A transaction that is not in the log yet.
pub(crate) struct Draft {
    data: Bytes,
    header: u32,
    event: Option<String>,
    labels: Vec<(String, String)>,
    locks: Vec<(LockKind, LockId)>,
    pub(crate) unless: Option<Query>,
}

impl Draft {
    pub(crate) fn take(arguments: &mut Arguments) -> Result<Self, Fault> {
        let (data, header) = (arguments.bytes("data")?, arguments.number("a header")?);
        let event = arguments.optional(|it| it.text("the name of an event"))?;
        let labels = arguments.pairs("a label")?;
        for (name, _) in &labels {
            ReservedLabel::check(name).map_err(Fault::invalid)?;
        }
        let mut locks = Vec::new();
        for kind in [LockKind::Write, LockKind::Read, LockKind::Append] {
            locks.extend(arguments.each("locks", |it| Ok((kind, take_lock(it)?)))?);
        }
        Ok(Self { data, header, event, labels, locks, unless: arguments.optional(take_condition)? })
    }

    /// All but its condition.
    pub(crate) fn into_request(self) -> AppendRequest {
        let mut request = AppendRequest::new(self.data).header(self.header);
        request = self.event.into_iter().fold(request, AppendRequest::event);
        request = self.labels.into_iter().fold(request, |it, (name, text)| it.label(name, text));
        self.locks.into_iter().fold(request, |it, (kind, lock)| it.lock(kind, lock))
    }

    pub(crate) fn build(self, builder: &mut TransactionBuilder) {
        builder.data_bytes(self.data).header(self.header).event(self.event.unwrap_or_default());
        for (name, text) in self.labels {
            builder.label(name, text);
        }
        for (kind, lock) in self.locks {
            builder.lock(kind, lock);
        }
        if let Some(query) = &self.unless {
            builder.unless(query);
        }
    }
}

/// The timeout and retry limit of a call.
pub(crate) struct CallOptions {
    timeout: Option<Duration>,
    retries: Option<u32>,
}

impl CallOptions {
    pub(crate) fn take(arguments: &mut Arguments) -> Result<Self, Fault> {
        let timeout = arguments.optional(|it| it.duration("a timeout"))?;
        Ok(Self { timeout, retries: arguments.optional(|it| it.number("retries"))? })
    }

    pub(crate) fn of_append(&self, request: AppendRequest) -> AppendRequest {
        let request = self.timeout.into_iter().fold(request, AppendRequest::timeout);
        self.retries.into_iter().fold(request, AppendRequest::retries)
    }

    pub(crate) fn of_submission(&self) -> SubmitOptions {
        let options = self.timeout.into_iter().fold(Default::default(), SubmitOptions::timeout);
        self.retries.into_iter().fold(options, SubmitOptions::retries).timeout_covers_apply()
    }
}

/// Takes a list of a name and a number or a key.
pub(crate) fn take_lock(arguments: &mut Arguments) -> Result<LockId, Fault> {
    let wrong = |_| Fault::invalid("locks come in a list, and each has a name and a number or key");
    let mut lock = arguments.pair("a lock").map_err(wrong)?;
    let name = lock.text("the name of a lock")?;
    match lock.value() {
        Value::Number(number) => Ok(LockId::new(&name, number.cast_unsigned())),
        Value::Text(key) => Ok(LockId::keyed(&name, key.as_bytes())),
        Value::Bytes(key) => Ok(LockId::keyed(&name, &key)),
        _ => Err(Fault::invalid(format!("the lock {name} needs a number, a string or bytes"))),
    }
}

/// Takes the query of `unless`.
fn take_condition(arguments: &mut Arguments) -> Result<Query, Fault> {
    let query = take_query(arguments)?;
    EmptyCondition::check(&query).map_err(Fault::invalid)?;
    Ok(query)
}

/// Takes a list of alternatives, each a list of events and a list of locks.
pub(crate) fn take_query(arguments: &mut Arguments) -> Result<Query, Fault> {
    let alternatives = arguments.each("a query", |alternatives| {
        let mut alternative = alternatives.pair("an alternative of a query")?;
        let events = alternative.each("events", |it| it.text("the name of an event"))?;
        Ok(Alternative { events, locks: alternative.each("locks", take_lock)? })
    })?;
    let query = Query::from_iter(alternatives);
    query.check().map_err(Fault::invalid)?;
    Ok(query)
}
