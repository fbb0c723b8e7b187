//! The handle table: maps the numbers that Java holds to native objects and calls. Handles are never reused.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use rustc_hash::{FxBuildHasher, FxHashMap};
use waltz_bridge::{Call, Completions, Fault, Object};

static NEXT: AtomicI64 = AtomicI64::new(1);
static HELD: RwLock<FxHashMap<i64, Held>> = RwLock::new(FxHashMap::with_hasher(FxBuildHasher));

#[derive(Clone)]
pub(crate) enum Held {
    Object(Object),
    Completions(Arc<Completions>),
    Call(Arc<Mutex<Call>>),
}

pub(crate) fn hold(held: Held) -> i64 {
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    HELD.write().unwrap_or_else(PoisonError::into_inner).insert(number, held);
    number
}

pub(crate) fn get(number: i64) -> Option<Held> {
    HELD.read().unwrap_or_else(PoisonError::into_inner).get(&number).cloned()
}

pub(crate) fn object(number: i64) -> Result<Object, Fault> {
    match get(number) {
        Some(Held::Object(object)) => Ok(object),
        Some(Held::Completions(completions)) => Ok(completions),
        Some(Held::Call(_)) | None => Err(Fault::closed()),
    }
}

pub(crate) fn release(number: i64) {
    // It is dropped after the lock.
    let _released = HELD.write().unwrap_or_else(PoisonError::into_inner).remove(&number);
}

pub(crate) fn count() -> usize {
    HELD.read().unwrap_or_else(PoisonError::into_inner).len()
}
