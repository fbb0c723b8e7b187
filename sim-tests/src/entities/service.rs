//! Makes the calls of one instance through the client's API, and records their answers.

use waltz_client::errors::{AppendError, AppendRefusal, EntityError, OverLimit, RefusedAppend};
use waltz_client::workers::Job;
use waltz_client::{
    AppendRequest, Client, DecideError, Entities, LockKind, PartitionLocalLock, RequestName, Tag,
    TransactionBuilder,
};

use super::fold::RECEIPT;
use super::model::{
    ACCOUNT, Account, Change, EntityId, Ledger, Note, Posting, Stock, panic_quietly,
};
use super::observations::{Caller, Observations};
use super::request::{
    Answer, Attachment, Decision, Name, NameStyle, OnShortage, Request, SHORTAGE, replacements,
};

/// The handles of one instance.
pub(super) struct Service<N: Note> {
    pub(super) client: Client,
    pub(super) accounts: Entities<Account<N>>,
    pub(super) stocks: Entities<Stock>,
    pub(super) partitions: u32,
    pub(super) observations: Observations,
}

impl<N: Note> Service<N> {
    /// Makes a decision. If one of its accounts is blocked, it also tries to repair that.
    pub(super) async fn decide(&self, decision: Decision) -> Answer {
        self.decide_within(decision, None).await
    }

    pub(super) async fn decide_within(&self, decision: Decision, job: Option<&Job>) -> Answer {
        let request = Request::Decide(decision);
        let answer = self.call(&request, job).await;
        if let Answer::Unreadable(id) = answer {
            let amounts = vec![2; id.0 as usize % 3];
            // The error does not say which account is blocked. The repairs of the others have to be refused.
            for account in request.entities().into_iter().filter(|it| it.kind == ACCOUNT) {
                self.call(&Request::Repair(account, id, amounts.clone()), None).await;
            }
        }
        answer
    }

    async fn call(&self, request: &Request, job: Option<&Job>) -> Answer {
        let client = self.client.id();
        let caller = Caller { client, partitions: self.partitions, reads_notes: N::IS_READABLE };
        let call = self.observations.begin(caller, request.clone());
        let began = self.client.clock().now();
        let answer = match request {
            Request::Decide(decision) => match self.send(call, decision.clone(), job).await {
                Ok(Answer::Decided(_)) if job.is_some() => Answer::Staged,
                Ok(answer) => answer,
                Err(DecideError::Declined(states)) => Answer::Declined(states),
                Err(DecideError::Failed(error)) => answer_of(error),
            },
            Request::Repair(account, id, amounts) => {
                let changes = replacements(call, amounts).into_iter().map(|it| change(it, 0));
                let reason = format!("call {call}");
                let repairing = self.accounts.repair(account.key, *id, changes.collect(), &reason);
                repairing.await.map_or_else(answer_of, |()| Answer::Repaired)
            }
        };
        self.observations.end(call, answer.clone(), self.client.clock().now().since(began));
        answer
    }

    async fn send(
        &self,
        call: usize,
        decision: Decision,
        job: Option<&Job>,
    ) -> Result<Answer, DecideError<Vec<Ledger>>> {
        let accounts = job.map_or_else(|| self.accounts.clone(), |job| self.accounts.within(job));
        let accounts = decision.timeout.map_or(accounts.clone(), |it| accounts.with_timeout(it));
        let keys = decision.legs.iter().map(|(entity, _)| entity);
        let (of_accounts, of_stocks): (Vec<&EntityId>, _) = keys.partition(|it| it.kind == ACCOUNT);
        let entities = (
            Vec::from_iter(of_accounts.into_iter().map(|it| accounts.entity(it.key))),
            Vec::from_iter(of_stocks.into_iter().map(|it| self.stocks.entity(it.key))),
        );
        let name = decision.name;
        let deciding = self.client.decide_with(entities, move |(accounts, stocks), builder| {
            let states = accounts.iter().map(|it| it.0).chain(stocks.iter().map(|it| it.0));
            let states = Vec::from_iter(states);
            let mut postings = run(call, &decision, &states, builder)?.into_iter();
            let of_accounts = Vec::from_iter(postings.by_ref().take(accounts.len()).map(changes));
            Ok::<_, Vec<Ledger>>(((of_accounts, Vec::from_iter(postings.map(changes))), states))
        });
        let Some(Name { number, style: NameStyle::Call { fingerprint, stores_answer } }) = name
        else {
            return deciding.await.map(Answer::Decided);
        };
        let request = waltz_client::Request::new(number.to_string());
        let request = fingerprint.into_iter().fold(request, |it, byte| it.fingerprint([byte]));
        let deciding = deciding.request(request);
        if !stores_answer {
            return deciding.await.map(Answer::Decided);
        }
        Ok(match deciding.store_answer().await? {
            waltz_client::Answer::Decided(states) => Answer::Decided(states),
            waltz_client::Answer::Repeated(id, states) => Answer::Repeated(id, Some(states)),
        })
    }
}

/// The change of one entity with its padding, if it has a change.
type Padded = Option<(Posting, usize)>;

/// The function of every decision. It declines with the states that it has seen.
fn run(
    call: usize,
    decision: &Decision,
    states: &[Ledger],
    builder: &mut TransactionBuilder,
) -> Result<Vec<Padded>, Vec<Ledger>> {
    if let Some(Name { number, style: NameStyle::Once }) = decision.name {
        builder.once(RequestName::new(&number.to_string()));
    }
    match decision.attachment {
        Some(Attachment::Receipt) => {
            let (EntityId { kind, key }, _) = decision.legs[0];
            let receipt = AppendRequest::new("not JSON").event(RECEIPT);
            let receipt = receipt.label("call", call.to_string()).label("waltz-changes", "none");
            builder.followed_by(receipt.append_lock(PartitionLocalLock::keyed(kind, key)));
        }
        Some(Attachment::Tag(entity)) => _ = builder.tag(LockKind::Append, &tag_of(entity)),
        Some(Attachment::Lock) => _ = builder.write_lock(PartitionLocalLock::new("audit", 0)),
        None => {}
    }
    let Some(postings) = decision.run(call, states) else {
        match decision.on_shortage {
            OnShortage::Panic => panic_quietly(SHORTAGE.to_owned()),
            _ => return Err(states.to_vec()),
        }
    };
    let mut padding = decision.padding;
    let pad = |posting: Option<_>| Some((posting?, std::mem::take(&mut padding)));
    Ok(postings.into_iter().map(pad).collect())
}

pub(super) fn tag_of(EntityId { kind, key }: EntityId) -> Tag {
    format!("{kind}={key}").parse().expect("it names a lock")
}

fn change<N, M>(posting: Posting, padding: usize) -> Change<N, M> {
    Change::Post(posting, " ".repeat(padding))
}

fn changes<N, M>(padded: Padded) -> Vec<Change<N, M>> {
    Vec::from_iter(padded.map(|(posting, padding)| change(posting, padding)))
}

pub(super) fn answer_of(error: EntityError) -> Answer {
    match error {
        EntityError::Panicked(message) => Answer::Panicked(message),
        EntityError::Rejected(reason) => Answer::Rejected(reason),
        EntityError::Unreadable { id, .. } => Answer::Unreadable(id),
        EntityError::Repeated(id) => Answer::Repeated(id, None),
        EntityError::Reused(id) => Answer::Reused(id),
        EntityError::NotBlocked(..) => Answer::NotBlocked,
        EntityError::Layout { .. } => Answer::WrongLayout,
        EntityError::Append(AppendError::Refused(RefusedAppend::Server(
            AppendRefusal::OverLimit(OverLimit::Record { .. } | OverLimit::Group { .. }),
        ))) => Answer::TooLarge,
        error => Answer::Failed(error),
    }
}
