//! Gives the bindings the events, labels and locks of timers and messages. A binding adds the application's data.
//!
//! An envelope is passed as its event, followed by three lists of pairs: labels, write locks and append locks.

use std::time::SystemTime;

use waltz_client::workers::{Envelope, Timer};

use crate::value::fault::Fault;
use crate::value::{Arguments, Value, list};

/// Takes a timer and a delay.
pub(crate) fn timer_after(mut arguments: Arguments) -> Result<Envelope, Fault> {
    let timer = take_timer(&mut arguments)?;
    Ok(Envelope::timer_after(&timer, arguments.duration("a timer's delay")?))
}

/// Takes a timer and the time since 1970.
pub(crate) fn timer_at(mut arguments: Arguments) -> Result<Envelope, Fault> {
    let timer = take_timer(&mut arguments)?;
    Ok(Envelope::timer_at(&timer, SystemTime::UNIX_EPOCH + arguments.duration("a timer's time")?))
}

/// Takes a timer.
pub(crate) fn cancellation(mut arguments: Arguments) -> Result<Envelope, Fault> {
    Ok(Envelope::cancellation(&take_timer(&mut arguments)?))
}

/// Takes a worker's name, a key and the destination.
pub(crate) fn message(mut arguments: Arguments) -> Result<Envelope, Fault> {
    let worker = arguments.text("a worker's name")?;
    let key = arguments.text("a message's key")?;
    Ok(Envelope::message(&worker, arguments.partition()?, key))
}

/// Takes a worker's name and a key.
fn take_timer(arguments: &mut Arguments) -> Result<Timer, Fault> {
    Ok(Timer::new(&arguments.text("a worker's name")?, arguments.text("a timer's key")?))
}

fn pair((name, text): (&str, String)) -> Value {
    list![name, text]
}

impl From<Envelope> for Value {
    fn from(Envelope { event, labels, write_locks, append_locks }: Envelope) -> Self {
        let pairs = |items: Vec<_>| items.into_iter().map(pair).collect::<Self>();
        list![event, pairs(labels), pairs(write_locks), pairs(append_locks)]
    }
}
