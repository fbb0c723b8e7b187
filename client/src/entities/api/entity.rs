//! `Entity`, the trait that an application implements for each of its types.

use std::any::TypeId;
use std::cell::Cell;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::evolution::Evolution;
use crate::entities::home::Home;

thread_local! {
    /// The type for which the default of [`Entity::home`] has run last.
    static LAST_DEFAULT: Cell<Option<TypeId>> = const { Cell::new(None) };
}

/// An event-sourced aggregate, such as an account. Its state is the default value with all of its changes applied.
///
/// Decisions work on a clone until their transaction commits, so a large entity should use collections that are cheap
/// to clone.
pub trait Entity: Default + Clone + Send + Sync + 'static {
    /// The name of this entity type in the log. The entity with the key `7` has the lock `KIND=7`.
    const KIND: &'static str;

    /// The part of a key that selects the partition. Entities that are [decided on together](crate::Client::decide)
    /// should have the same home. It can't change once a type with several partitions has been written.
    const HOME: Home = Home::Key;

    /// An event that changes the entity, usually an enum. It is stored as JSON. A new change that would not come back
    /// from its JSON as it is fails its decision. A stored one with a field that this type lacks, or a number that it would
    /// round, blocks its entity.
    type Change: Serialize + DeserializeOwned + Send;

    /// Applies one change. It must be deterministic: the same on every instance and at any time. A new change at
    /// which it panics is refused with [`EntityError::Rejected`](crate::errors::EntityError::Rejected).
    fn apply(&mut self, change: &Self::Change);

    /// Declares how the changes of earlier releases are read. It is called for each change, so it should only list them.
    fn evolution() -> Evolution<Self::Change> {
        Evolution::new()
    }

    /// Returns the [home](Self::HOME) of a key. Override it only if no [`Home`] fits. The log can't record a function, so
    /// each new entity then costs a search of the type's partitions and one more append, and only this code can create it.
    fn home(key: &str) -> &str {
        LAST_DEFAULT.set(Some(TypeId::of::<Self>()));
        Self::HOME.of(key)
    }
}

/// Returns [`Entity::HOME`], unless the type overrides [`Entity::home`]. Only a call can tell that.
pub(super) fn declared_home<E: Entity>(key: &str) -> Option<Home> {
    LAST_DEFAULT.set(None);
    E::home(key);
    (LAST_DEFAULT.get() == Some(TypeId::of::<E>())).then_some(E::HOME)
}
