//! The entities of a decision, with the types of their states and changes.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use super::changes::encode_change;
use super::entity::Entity;
use super::typed::state_of;
use crate::entities::engine::{Engine, Target};
use crate::entities::error::EntityError;
use crate::entities::model::{Change, State};
use crate::entities::staging::Staging;

/// Names one entity for [`Client::decide`](crate::Client::decide). It is created by
/// [`Entities::entity`](crate::Entities::entity), and has that handle's timeout and job.
pub struct EntityRef<E> {
    pub(super) engine: Engine,
    pub(super) key: String,
    pub(super) timeout: Option<Duration>,
    pub(super) staging: Option<Arc<Staging>>,
    pub(super) state: PhantomData<fn() -> E>,
}

impl<E> Clone for EntityRef<E> {
    fn clone(&self) -> Self {
        Self {
            engine: self.engine.clone(),
            key: self.key.clone(),
            staging: self.staging.clone(),
            ..*self
        }
    }
}

impl<E: Entity> fmt::Debug for EntityRef<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", E::KIND, self.key)
    }
}

/// The entities of a decision: one [`EntityRef`], or a tuple, an array or a `Vec` of sets. The decision gets their states,
/// and returns their changes, in the same shape.
pub trait EntitySet: Send + Sync + 'static {
    /// `&E` for one entity.
    type States<'a>;
    /// `Vec<E::Change>` for one entity.
    type Changes;

    /// Lists the entities.
    #[doc(hidden)]
    fn list<'a>(&'a self, list: &mut Vec<Listed<'a>>);

    /// Takes the next states.
    #[doc(hidden)]
    fn states<'a>(&self, states: &mut impl Iterator<Item = &'a State>) -> Self::States<'a>;

    /// Adds the changes of the next entities.
    #[doc(hidden)]
    fn encode(&self, changes: Self::Changes, encoded: &mut Encoded) -> Result<(), EntityError>;
}

/// One entity of a set, without its type.
#[doc(hidden)]
pub struct Listed<'a> {
    pub(super) target: Target<'a>,
    pub(super) timeout: Option<Duration>,
    pub(super) staging: Option<&'a Arc<Staging>>,
}

/// The changes of a set's first entities.
#[doc(hidden)]
#[derive(Default)]
pub struct Encoded {
    entities: usize,
    pub(super) changes: Vec<Change>,
}

impl<E: Entity> EntitySet for EntityRef<E> {
    type States<'a> = &'a E;
    type Changes = Vec<E::Change>;

    fn list<'a>(&'a self, list: &mut Vec<Listed<'a>>) {
        let target = Target { engine: &self.engine, key: &self.key, home: E::home(&self.key) };
        list.push(Listed { target, timeout: self.timeout, staging: self.staging.as_ref() });
    }

    fn states<'a>(&self, states: &mut impl Iterator<Item = &'a State>) -> &'a E {
        state_of(states.next().expect("each entity has a state"))
    }

    fn encode(&self, changes: Self::Changes, encoded: &mut Encoded) -> Result<(), EntityError> {
        for change in changes {
            encoded.changes.push((encoded.entities, encode_change::<E>(&change)?));
        }
        encoded.entities += 1;
        Ok(())
    }
}

impl<S: EntitySet, const N: usize> EntitySet for [S; N] {
    type States<'a> = [S::States<'a>; N];
    type Changes = [S::Changes; N];

    fn list<'a>(&'a self, list: &mut Vec<Listed<'a>>) {
        self.iter().for_each(|set| set.list(list));
    }

    fn states<'a>(&self, states: &mut impl Iterator<Item = &'a State>) -> Self::States<'a> {
        self.each_ref().map(|set| set.states(states))
    }

    fn encode(&self, changes: Self::Changes, encoded: &mut Encoded) -> Result<(), EntityError> {
        self.iter().zip(changes).try_for_each(|(set, changes)| set.encode(changes, encoded))
    }
}

impl<S: EntitySet> EntitySet for Vec<S> {
    type States<'a> = Vec<S::States<'a>>;
    type Changes = Vec<S::Changes>;

    fn list<'a>(&'a self, list: &mut Vec<Listed<'a>>) {
        self.iter().for_each(|set| set.list(list));
    }

    fn states<'a>(&self, states: &mut impl Iterator<Item = &'a State>) -> Self::States<'a> {
        self.iter().map(|set| set.states(states)).collect()
    }

    fn encode(&self, changes: Self::Changes, encoded: &mut Encoded) -> Result<(), EntityError> {
        if changes.len() != self.len() {
            return Err(EntityError::Invalid(format!(
                "it has returned {} lists of changes for {} entities; return one for each, also if it is empty",
                changes.len(),
                self.len()
            )));
        }
        self.iter().zip(changes).try_for_each(|(set, changes)| set.encode(changes, encoded))
    }
}

macro_rules! tuples {
    ($(($($set:ident $index:tt),+))+) => {$(
        impl<$($set: EntitySet),+> EntitySet for ($($set,)+) {
            type States<'a> = ($($set::States<'a>,)+);
            type Changes = ($($set::Changes,)+);

            fn list<'a>(&'a self, list: &mut Vec<Listed<'a>>) {
                $(self.$index.list(list);)+
            }

            fn states<'a>(&self, states: &mut impl Iterator<Item = &'a State>) -> Self::States<'a> {
                ($(self.$index.states(states),)+)
            }

            fn encode(&self, changes: Self::Changes, encoded: &mut Encoded) -> Result<(), EntityError> {
                $(self.$index.encode(changes.$index, encoded)?;)+
                Ok(())
            }
        }
    )+};
}

tuples! {
    (A 0, B 1)
    (A 0, B 1, C 2)
    (A 0, B 1, C 2, D 3)
    (A 0, B 1, C 2, D 3, E 4)
    (A 0, B 1, C 2, D 3, E 4, F 5)
    (A 0, B 1, C 2, D 3, E 4, F 5, G 6)
    (A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7)
}
