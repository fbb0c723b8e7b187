//! Copy-on-write sharing between the model checker's states, so that parts that a step does not modify are neither
//! copied nor hashed again.

use std::cell::OnceCell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::{Deref, DerefMut};
use std::rc::Rc;

/// A value that is copied when one of several owners changes it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Shared<T>(Rc<Part<T>>);

#[derive(Debug, Clone, Default)]
struct Part<T> {
    value: T,
    /// Once someone has asked for it.
    fingerprint: OnceCell<u64>,
}

/// The same value has the same fingerprint in every process.
pub(super) fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl<T> From<T> for Shared<T> {
    fn from(value: T) -> Self {
        Self(Rc::new(Part { value, fingerprint: OnceCell::new() }))
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.value
    }
}

impl<T: Clone> DerefMut for Shared<T> {
    fn deref_mut(&mut self) -> &mut T {
        let part = Rc::make_mut(&mut self.0);
        part.fingerprint.take();
        &mut part.value
    }
}

impl<T: Hash> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(*self.0.fingerprint.get_or_init(|| fingerprint(&self.0.value)));
    }
}
