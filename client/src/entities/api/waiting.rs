//! `Entities::wait_until`.

use std::future::ready;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::changes::catching;
use super::entity::Entity;
use super::handle::Entities;
use super::typed::state_of;
use crate::entities::error::EntityError;
use crate::entities::model::{Called, Decision, Proposal, State};
use crate::entities::subject::Subject;

impl<E: Entity> Entities<E> {
    /// Waits until `look` returns a value for the entity's latest state. It runs now and after each change, without
    /// polling, so it must have no side effects. It may miss a state that the next change replaces at once.
    ///
    /// # Errors
    /// [`EntityError::Unmet`] after `timeout`, and otherwise as for [`Self::read`].
    pub async fn wait_until<T, F>(
        &self,
        key: &str,
        timeout: Duration,
        look: F,
    ) -> Result<T, EntityError>
    where
        F: FnMut(&E) -> Option<T> + Send + 'static,
        T: Send + 'static,
    {
        let looker = Arc::new(Looker { latest: Mutex::new((look, Ok(None))), state: PhantomData });
        self.target(key).wait_until(looker.clone(), timeout, self.staging.clone()).await?;
        let (_, seen) = &mut *looker.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let seen = std::mem::replace(seen, Ok(None)).map_err(EntityError::Panicked)?;
        Ok(seen.expect("a condition that no longer waits has a value"))
    }
}

/// What a closure has returned, or the message of its panic.
type Seen<T> = Result<Option<T>, String>;

struct Looker<E, F, T> {
    latest: Mutex<(F, Seen<T>)>,
    state: PhantomData<fn(&E)>,
}

impl<E: Entity, F, T> Decision for Looker<E, F, T>
where
    F: FnMut(&E) -> Option<T> + Send + 'static,
    T: Send + 'static,
{
    fn run<'a>(&'a self, states: &'a [&'a State], _: &'a Subject) -> Called<'a, Proposal> {
        let (look, seen) = &mut *self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        *seen = catching(|| look(state_of(states[0])));
        Box::pin(ready(Ok(Proposal { waits: matches!(seen, Ok(None)), ..Proposal::default() })))
    }
}
