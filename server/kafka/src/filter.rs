//! Which of Waltz's own records a consumer gets. It chooses through its client id, which every Kafka client can set.

use waltz_client::{EventKind, SkipRecords};
use waltz_core::record::RecordView;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Filter {
    /// What a database integration would pass to `apply`.
    Skip(SkipRecords),
    ApplicationOnly,
}

impl Filter {
    /// The choice may be anywhere in the id, because engines add prefixes and suffixes of their own.
    pub(crate) fn of_client(id: &str) -> Self {
        let choices = [
            ("waltz.application-only", Self::ApplicationOnly),
            ("waltz.skip-workers", Self::Skip(SkipRecords::Workers)),
            ("waltz.skip-nothing", Self::Skip(SkipRecords::Nothing)),
        ];
        let chosen = choices.into_iter().find(|(text, _)| id.contains(text));
        chosen.map_or(Self::Skip(SkipRecords::default()), |(_, filter)| filter)
    }

    pub(super) fn shows(self, record: &RecordView<'_>) -> bool {
        let kind = EventKind::of(record.labels().event());
        match self {
            Self::Skip(skip) => !skip.includes(kind),
            Self::ApplicationOnly => kind == EventKind::Application,
        }
    }
}
