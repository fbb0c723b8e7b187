//! Tells the checks of running tests the text of each lock, for their messages. Outside of tests it costs one load.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use waltz_client::LockId;
use waltz_marks::check::Observer;

use crate::engine::locked;
use crate::value::Value;

static OBSERVERS: Mutex<Vec<Weak<Observer>>> = Mutex::new(Vec::new());
static HAS_OBSERVERS: AtomicBool = AtomicBool::new(false);

/// Reports all locks of this process for as long as the observer lives.
pub(crate) fn report_to(observer: &Arc<Observer>) {
    let mut observers = locked(&OBSERVERS);
    observers.push(Arc::downgrade(observer));
    HAS_OBSERVERS.store(true, Ordering::Relaxed);
}

pub(crate) fn report(name: &str, key: &Value) {
    if !HAS_OBSERVERS.load(Ordering::Relaxed) {
        return;
    }
    let (lock, text) = match key {
        Value::Number(it) => (LockId::new(name, it.cast_unsigned()), format!("{name}:{it}")),
        Value::Text(it) => (LockId::keyed(name, it.as_bytes()), format!("{name}={it}")),
        Value::Bytes(it) => (LockId::keyed(name, it), format!("{name}={}", it.escape_ascii())),
        _ => return,
    };
    let mut observers = locked(&OBSERVERS);
    observers.retain(|it| it.upgrade().inspect(|it| it.name_lock(lock, text.clone())).is_some());
    HAS_OBSERVERS.store(!observers.is_empty(), Ordering::Relaxed);
}
