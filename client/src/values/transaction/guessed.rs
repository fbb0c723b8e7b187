//! Transactions that a trial applies before the log has given them an id and a time. They record which of these
//! guesses the application reads.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::BytesMut;
use waltz_protocol::id::{ClientId, Generation, Mark, PartitionId, ReqId, TransactionId};
use waltz_protocol::limits::Limits;
use waltz_protocol::record::{Draft, GroupPosition, NewRecord, RecordError, RecordView};
use waltz_protocol::time::WallTime;

use super::{Extras, Transaction};

/// A field that a trial has to guess, from the most to the least certain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Guess {
    #[default]
    None,
    /// It is right unless another record comes in between.
    Id,
    /// The commit time or the ReqId.
    Unknowable,
}

#[derive(Default)]
pub(super) struct Guesses {
    read: Mutex<Guess>,
    /// The transaction as the log has committed it.
    committed: OnceLock<Transaction>,
}

impl Guesses {
    /// Returns the committed transaction. Before the commit, it notes that a guess of this field was read.
    #[cold]
    fn committed_or_note(&self, field: Guess) -> Option<&Transaction> {
        let committed = self.committed.get();
        if committed.is_none() {
            let mut read = self.read.lock().unwrap_or_else(PoisonError::into_inner);
            *read = field.max(*read);
        }
        committed
    }
}

impl Transaction {
    /// The transactions that a draft would become.
    pub(crate) fn guessed(
        partition: PartitionId,
        draft: &Draft,
        computed_at: Mark,
        first: TransactionId,
        time: WallTime,
    ) -> Result<Vec<Self>, RecordError> {
        let length = draft.members().count() as u32;
        let req_id =
            ReqId { client: ClientId(0), generation: Generation(0), partition, sequence: 0 };
        let guess = |(index, Draft { header, locks, labels, data }): (u32, &Draft)| {
            let in_group = (length > 1).then(|| labels.in_group(GroupPosition { index, length }));
            let labels = in_group.as_ref().unwrap_or(labels);
            let mut encoded = BytesMut::new();
            NewRecord { req_id, header: *header, computed_at, locks, labels, data }
                .encode(&Limits::WIDEST, &mut encoded)?;
            let id = TransactionId(first.0 + u64::from(index));
            let guessed = Self::committed_as(&RecordView::parse(&encoded)?.0, id, Some(time));
            let extras = Extras { hidden_members: 0, guesses: Some(Arc::default()) };
            Ok(Self { extras: Some(Box::new(extras)), ..guessed })
        };
        (0..).zip(draft.members()).map(guess).collect()
    }

    #[inline]
    fn guesses(&self) -> Option<&Guesses> {
        self.extras.as_ref()?.guesses.as_deref()
    }

    /// Returns the record, of which the caller reads a field that may be a guess.
    #[inline]
    pub(super) fn read(&self, field: Guess) -> RecordView<'_> {
        self.guesses().and_then(|it| it.committed_or_note(field)).unwrap_or(self).raw()
    }

    pub(crate) fn guess_read(&self) -> Guess {
        self.guesses()
            .map_or(Guess::None, |it| *it.read.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Has this transaction and its clones report the log's values from now on.
    pub(crate) fn correct_guesses(&self, committed: &Self) {
        if let Some(guesses) = self.guesses() {
            guesses.committed.get_or_init(|| committed.clone());
        }
    }

    /// Returns a copy whose guesses can be read without consequence, for a binding that tracks the reads itself.
    #[doc(hidden)]
    #[must_use]
    pub fn untracked(&self) -> Self {
        Self { extras: None, ..self.clone() }.hiding(self.hidden_members())
    }
}
