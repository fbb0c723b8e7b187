//! Which of Waltz's own records a consumer gets. It chooses through its client id, which every Kafka client can set.

use waltz_client::EventKind;
use waltz_core::record::RecordView;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Filter {
    Everything,
    WithoutBookkeeping,
    /// Leaves out timers and messages too.
    WithoutWorkers,
    ApplicationOnly,
}

impl Filter {
    /// The choice may be anywhere in the id, because engines add prefixes and suffixes of their own.
    pub(crate) fn of_client(id: &str) -> Self {
        let choices = [
            ("waltz.application-only", Self::ApplicationOnly),
            ("waltz.skip-workers", Self::WithoutWorkers),
            ("waltz.skip-nothing", Self::Everything),
        ];
        let chosen = choices.into_iter().find(|(text, _)| id.contains(text));
        chosen.map_or(Self::WithoutBookkeeping, |(_, filter)| filter)
    }

    pub(super) fn shows(self, record: &RecordView<'_>) -> bool {
        let kind = EventKind::of(record.labels().event());
        match self {
            Self::Everything => true,
            Self::WithoutBookkeeping => kind != EventKind::Bookkeeping,
            Self::WithoutWorkers => !matches!(kind, EventKind::Bookkeeping | EventKind::Envelope),
            Self::ApplicationOnly => kind == EventKind::Application,
        }
    }
}
