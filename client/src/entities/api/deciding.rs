//! `Client::decide`: one decision on entities of any types.

use std::fmt;
use std::future::ready;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use waltz_entities::Earlier;
use waltz_protocol::id::{ClientId, TransactionId};

use super::changes::catching;
use super::set::{Encoded, EntitySet};
use crate::connection::client::Client;
use crate::entities::engine::{CallOptions, Engine};
use crate::entities::error::{DecideError, EntityError};
use crate::entities::model::{Called, Decision, Proposal, State};
use crate::entities::request::Request;
use crate::entities::subject::Subject;
use crate::values::context::TransactionBuilder;

/// A decision's closure. It creates the builder if it attaches something.
type Function<S, T, R> = Box<
    dyn for<'a> FnMut(
            <S as EntitySet>::States<'a>,
            &Subject,
            &mut Option<TransactionBuilder>,
        ) -> Result<(<S as EntitySet>::Changes, T), R>
        + Send,
>;

/// # Deciding on entities
impl Client {
    /// Runs `decide` on the latest states of [entities](crate::Entities) of one partition, and appends their changes
    /// atomically. The closure returns the changes and a value for the caller, or an error to decline. It runs again
    /// after a conflict, so it must have no side effects.
    ///
    /// Decisions that wait for the same entity run in call order, each seeing the changes of the earlier ones, and are
    /// committed together. Dropping the future cancels a decision that has not been sent. The decision has the shortest
    /// timeout of its entities' handles, and belongs to a job if one of those does.
    ///
    /// ```
    /// # use waltz_client::{Client, DecideError, Entity};
    /// # #[derive(Default, Clone)]
    /// # struct Listing { stock: i64, price: i64 }
    /// # impl Entity for Listing {
    /// #     const KIND: &str = "listing";
    /// #     type Change = i64;
    /// #     fn apply(&mut self, units: &i64) { self.stock += units }
    /// # }
    /// # #[derive(Default, Clone)]
    /// # struct Wallet { cents: i64 }
    /// # impl Entity for Wallet {
    /// #     const KIND: &str = "wallet";
    /// #     type Change = i64;
    /// #     fn apply(&mut self, cents: &i64) { self.cents += cents }
    /// # }
    /// # async fn example(client: Client) -> Result<(), DecideError<&'static str>> {
    /// let (listings, wallets) = (client.entities::<Listing>(1), client.entities::<Wallet>(1));
    /// let entities = (listings.entity("lamp"), wallets.entity("ada"));
    /// let checkout = client.decide(entities, |(listing, wallet)| match listing.stock {
    ///     0 => Err("sold out"),
    ///     _ if wallet.cents < listing.price => Err("not enough money"),
    ///     _ => Ok(((vec![-1], vec![-listing.price]), listing.price)),
    /// });
    /// println!("paid {}", checkout.request("checkout-17").await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`DecideError::Declined`] with the closure's error, or [`DecideError::Failed`], for example if the entities are in
    /// different partitions or one of them is named twice.
    pub fn decide<S, T, R, F>(&self, entities: S, mut decide: F) -> EntityDecision<S, T, R>
    where
        S: EntitySet,
        F: for<'a> FnMut(S::States<'a>) -> Result<(S::Changes, T), R> + Send + 'static,
    {
        let function: Function<S, T, R> = Box::new(move |states, _, _| decide(states));
        EntityDecision { client: self.id(), entities, function, request: None }
    }

    /// Like [`Self::decide`], for a decision that carries more than changes. The closure also gets the builder of the
    /// transaction that will have the changes of the first entity's type. It can add labels, tags, locks, a condition
    /// and a [request name](TransactionBuilder::once), and then [further transactions](TransactionBuilder::followed_by)
    /// such as timers and messages. All of it is committed atomically with the changes, or dropped if the closure declines.
    ///
    /// A conflict runs the closure again. If a lock or condition protects something that the caller has read earlier,
    /// pass the mark of that read to [`TransactionBuilder::computed_at`]. A match after that mark then fails the
    /// decision with [`AppendError::Conflict`](crate::errors::AppendError::Conflict).
    ///
    /// # Errors
    /// As for [`Self::decide`], and [`EntityError::Invalid`] if the closure sets the data or event of the changes'
    /// transaction.
    pub fn decide_with<S, T, R, F>(&self, entities: S, mut decide: F) -> EntityDecision<S, T, R>
    where
        S: EntitySet,
        F: for<'a> FnMut(S::States<'a>, &mut TransactionBuilder) -> Result<(S::Changes, T), R>
            + Send
            + 'static,
    {
        let function: Function<S, T, R> = Box::new(move |states, subject, builder| {
            decide(states, builder.insert(subject.builder()))
        });
        EntityDecision { client: self.id(), entities, function, request: None }
    }
}

/// A decision of [`Client::decide`]. Await it to get the closure's value.
#[must_use = "a decision runs only when it is awaited"]
pub struct EntityDecision<S: EntitySet, T, R> {
    client: ClientId,
    entities: S,
    function: Function<S, T, R>,
    request: Option<Request>,
}

/// The result of [`EntityDecision::store_answer`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer<T> {
    /// The value of this call's decision.
    Decided(T),
    /// The request was already appended as this transaction, with this value.
    Repeated(TransactionId, T),
}

impl<T> Answer<T> {
    /// Returns the value, whichever attempt has made it.
    pub fn into_value(self) -> T {
        let (Self::Decided(value) | Self::Repeated(_, value)) = self;
        value
    }
}

impl<S: EntitySet, T: Send + 'static, R: Send + 'static> EntityDecision<S, T, R> {
    /// Names the request, so that it is committed at most once, whichever instances repeat it. A repeat fails with
    /// [`EntityError::Repeated`], even if its closure declines. A decision that appends nothing does not use up its name.
    pub fn request(self, request: impl Into<Request>) -> Self {
        Self { request: Some(request.into()), ..self }
    }

    /// Runs a [named](Self::request) decision, and stores its value in the log as JSON, so that a repeat gets that value.
    ///
    /// # Errors
    /// As for [`Client::decide`]. [`EntityError::Repeated`] if the earlier attempt has stored no value of this type.
    pub async fn store_answer(self) -> Result<Answer<T>, DecideError<R>>
    where
        T: Serialize + DeserializeOwned,
    {
        if self.request.is_none() {
            let reason = "it stores its answer, but has no request name; call `request` first";
            return Err(EntityError::Invalid(reason.to_owned()).into());
        }
        // A repeat has to get the value, so one that can't be read back is not stored.
        let encode = |value: &T| {
            let text = serde_json::to_string(value)?;
            serde_json::from_str::<T>(&text).map(|_| text)
        };
        match self.run(Some(encode)).await? {
            Ok(value) => Ok(Answer::Decided(value)),
            Err(Earlier { id, answer, .. }) => {
                let value = answer.and_then(|text| serde_json::from_str(&text).ok());
                Ok(Answer::Repeated(id, value.ok_or(EntityError::Repeated(id))?))
            }
        }
    }

    async fn run(
        self,
        encode_answer: Option<EncodeAnswer<T>>,
    ) -> Result<Result<T, Earlier>, DecideError<R>> {
        let Self { client, entities, function, request } = self;
        let decider =
            Arc::new(Decider { entities, encode_answer, latest: Mutex::new((function, None)) });
        let mut listed = Vec::new();
        decider.entities.list(&mut listed);
        let mut jobs = listed.iter().filter_map(|entity| entity.staging);
        let staging = jobs.next().cloned();
        if jobs.any(|other| staging.as_ref().is_some_and(|first| !Arc::ptr_eq(first, other))) {
            return Err(
                EntityError::Invalid("its entities belong to different jobs".to_owned()).into()
            );
        }
        if listed.first().is_some_and(|first| first.target.engine.kind().owner.id() != client) {
            let reason = "its entities belong to another client; get their handles from this one";
            return Err(EntityError::Invalid(reason.to_owned()).into());
        }
        let timeout = listed.iter().filter_map(|entity| entity.timeout).min();
        let targets = Vec::from_iter(listed.iter().map(|entity| entity.target));
        if let Some(earlier) = Engine::decide(
            &targets,
            decider.clone(),
            CallOptions { request, staging, timeout, trace: Vec::new() },
        )
        .await?
        {
            return Ok(Err(earlier));
        }
        let (_, result) = &mut *decider.latest.lock().unwrap_or_else(PoisonError::into_inner);
        result.take().expect("a decision whose result is final has run").map(Ok)
    }
}

impl<S: EntitySet, T: Send + 'static, R: Send + 'static> IntoFuture for EntityDecision<S, T, R> {
    type Output = Result<T, DecideError<R>>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async {
            self.run(None).await?.map_err(|earlier| EntityError::Repeated(earlier.id).into())
        })
    }
}

impl<S: EntitySet, T, R> fmt::Debug for EntityDecision<S, T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EntityDecision").field("request", &self.request).finish_non_exhaustive()
    }
}

type EncodeAnswer<T> = fn(&T) -> serde_json::Result<String>;
type Decided<T, R> = Result<T, DecideError<R>>;

struct Decider<S: EntitySet, T, R> {
    entities: S,
    encode_answer: Option<EncodeAnswer<T>>,
    /// The closure, and the result of its latest run.
    #[expect(clippy::type_complexity, reason = "one lock has to cover both")]
    latest: Mutex<(Function<S, T, R>, Option<Decided<T, R>>)>,
}

impl<S: EntitySet, T: Send + 'static, R: Send + 'static> Decision for Decider<S, T, R> {
    fn run<'a>(&'a self, states: &'a [&'a State], subject: &'a Subject) -> Called<'a, Proposal> {
        let (function, latest) = &mut *self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let mut proposal = Proposal::default();
        let decided = catching(|| {
            let states = self.entities.states(&mut states.iter().copied());
            let (changes, value) =
                function(states, subject, &mut proposal.builder).map_err(DecideError::Declined)?;
            let mut encoded = Encoded::default();
            self.entities.encode(changes, &mut encoded)?;
            let answer = self.encode_answer.map(|encode| encode(&value)).transpose();
            let unwritable = |error| {
                EntityError::Invalid(format!(
                    "its answer can't be stored as JSON and read back: {error}"
                ))
            };
            proposal.answer = answer.map_err(unwritable)?;
            proposal.changes = encoded.changes;
            Ok(value)
        });
        let result = decided.unwrap_or_else(|panic| Err(EntityError::Panicked(panic).into()));
        if let Some(builder) = proposal.builder.as_mut().filter(|_| result.is_err()) {
            let discarded = std::mem::replace(builder, subject.builder());
            builder.names = discarded.names;
            builder.checks = discarded.checks;
        }
        *latest = Some(result);
        Box::pin(ready(Ok(proposal)))
    }
}
