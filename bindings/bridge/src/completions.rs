//! A completion queue, with which one thread waits for many calls: an asyncio loop, or Java's thread for futures.

use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Wake, Waker};

use rustc_hash::FxHashMap;

use crate::engine::locked;
use crate::value::call::{Call, Ended};
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value};

/// In-flight calls, keyed by numbers that the binding chooses. Completed calls are reported in batches.
#[derive(Default)]
pub struct Completions {
    calls: Mutex<FxHashMap<i64, (Call, Waker)>>,
    woken: Arc<Mutex<Woken>>,
}

#[derive(Default)]
struct Woken {
    numbers: Vec<i64>,
    /// Who takes them.
    taker: Option<Waker>,
    is_closing: bool,
}

/// Wakes one call.
struct Bell {
    number: i64,
    woken: Arc<Mutex<Woken>>,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        wake_after(&self.woken, |woken| woken.numbers.push(self.number));
    }
}

fn wake_after(woken: &Mutex<Woken>, change: impl FnOnce(&mut Woken)) {
    let mut woken = locked(woken);
    change(&mut woken);
    let taker = woken.taker.take();
    drop(woken);
    taker.into_iter().for_each(Waker::wake);
}

impl Completions {
    /// Adds a call, unless it ends at once.
    pub fn add(&self, number: i64, mut call: Call) -> Poll<Ended> {
        let waker = Arc::new(Bell { number, woken: self.woken.clone() }).into();
        // Locked first: whoever is woken by the call has to find it.
        let mut calls = locked(&self.calls);
        let polled = call.poll(&waker);
        if polled.is_pending() {
            calls.insert(number, (call, waker));
        }
        polled
    }

    /// Withdraws a call, if it is still there.
    pub fn cancel(&self, number: i64) {
        let call = locked(&self.calls).remove(&number);
        drop(call);
    }

    /// The calls that have ended: a number, a result and a fault for each. The waker is woken when there may be
    /// more.
    pub fn take(&self, waker: &Waker) -> Vec<Value> {
        let mut woken = locked(&self.woken);
        woken.taker = Some(waker.clone());
        let numbers = std::mem::take(&mut woken.numbers);
        drop(woken);
        let mut calls = locked(&self.calls);
        let mut told = Vec::with_capacity(3 * numbers.len());
        for number in numbers {
            let polled = calls.get_mut(&number).map(|(call, waker)| call.poll(waker));
            let Some(Poll::Ready(ended)) = polled else { continue };
            calls.remove(&number);
            told.extend(match ended {
                Ok(value) => [Value::Number(number), value, Value::Nothing],
                Err(fault) => [Value::Number(number), Value::Nothing, fault.into()],
            });
        }
        told
    }

    fn is_over(&self) -> bool {
        let is_closing = locked(&self.woken).is_closing;
        is_closing && locked(&self.calls).is_empty()
    }
}

impl Target for Completions {
    fn call(self: Arc<Self>, name: &str, mut arguments: Arguments) -> Result<Call, Fault> {
        match name {
            // Nothing: it is closed, and all calls have ended.
            "next" => Ok(Call::polled(poll_fn(move |cx| match self.take(cx.waker()) {
                told if !told.is_empty() => Poll::Ready(Ok(Value::List(told))),
                _ if self.is_over() => Poll::Ready(Ok(Value::Nothing)),
                _ => Poll::Pending,
            }))),
            "cancel" => {
                self.cancel(arguments.number("a call")?);
                // It may have been the last one.
                wake_after(&self.woken, |_| {});
                Ok(Call::answer(()))
            }
            "close" => {
                wake_after(&self.woken, |woken| woken.is_closing = true);
                Ok(Call::answer(()))
            }
            _ => Err(Fault::unknown(name)),
        }
    }
}
