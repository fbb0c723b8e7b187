//! `Events`, a service's declaration of the events that its database applies.

use std::collections::BTreeMap;
use std::sync::Arc;

use thiserror::Error;
use waltz_protocol::codec::hash::stable_hash;

use crate::event_kind::EventKind;
use crate::read_model;

/// The event of an erasure.
pub const ERASURE: &str = "waltz-erased";
/// The event of the repair of an entity.
pub const REPAIR: &str = "waltz-repair";

/// The events that a database applies. `apply` gets only these, and the mark passes over all others.
///
/// | item | meaning |
/// |---|---|
/// | `refund` | `apply` gets this event |
/// | `(none)` | `apply` gets the transactions without an event, which otherwise stall their partition |
/// | `*` | `apply` gets all transactions of applications |
/// | `viewed:ignored` | the client may append this event, and `apply` does not get it |
/// | `refund:confirmed` | `apply` gets this event, although the database has already passed some |
/// | `refund:retired` | the mark passes this event, although a newer release has declared it |
/// | `waltz-erased` | `apply` erases what it has decrypted. Without this or the next item, `decrypt` is refused |
/// | `waltz-erased:ignored` | the database stores nothing decrypted, so `apply` needs no erasures |
/// | `waltz-repair`, `waltz-repair:ignored` | `apply` gets the repairs of entities, or needs none |
///
/// The database remembers the declarations of all releases. An instance waits at an event that only a newer release
/// applies, and does not start with an event that the database has already passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Events(Arc<BTreeMap<String, Role>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Applied,
    Confirmed,
    Ignored,
    Retired,
}

/// What a database does with a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Treatment {
    /// `apply` gets it.
    Apply,
    /// It is one of Waltz's own records, which no release applies.
    Hide,
    /// The mark passes it, unless the database knows its event from a newer release.
    Pass,
    /// It has no event, and the declaration does not say what to do with such a transaction.
    Stall,
}

/// Identifies an item of [`Events`] in the marks table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventHash(pub u64);

impl EventHash {
    pub fn of(item: &str) -> Self {
        Self(stable_hash(item.bytes()))
    }
}

/// A list is not a valid declaration of [`Events`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum InvalidEvents {
    /// The list or one of its items is empty.
    #[error(
        "a database has to declare the events that its `apply` handles, such as \"deposited\" and \"withdrawn\". \
         \"(none)\" stands for transactions without an event, and \"*\" for all transactions of applications"
    )]
    Empty,
    /// It names this record of Waltz.
    #[error(
        "the event {0:?} is one of Waltz's own records, which `apply` never gets. Remove it, and append an event of your \
         own beside it if a table needs one"
    )]
    Reserved(String),
    /// It both applies and passes this event.
    #[error("the event {0:?} is declared twice, in ways that contradict each other")]
    Contradictory(String),
}

/// A write has an event that its database neither applies nor ignores.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "the event {0:?} is not among the events of this client's database, so nothing was appended. Correct its \
     spelling, or declare it: as \"{0}\" if `apply` handles it, or else as \"{0}:ignored\""
)]
pub struct UndeclaredEvent(String);

/// A state would miss erasures or repairs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Unhandled {
    #[error(
        "the log has erasures, and the database's events don't say what to do with them. Declare \"waltz-erased\" if \
         `apply` deletes the person's values, or \"waltz-erased:ignored\" if the database stores nothing decrypted"
    )]
    Erasures,
    #[error(
        "the log has repairs of changes that the database applies, and its events don't say what to do with them. Declare \
         \"waltz-repair\" if `apply` handles them, or else \"waltz-repair:ignored\""
    )]
    Repairs,
    #[error(
        "`decrypt` is refused, because nothing would erase the decrypted values in this client's database. Declare the \
         event \"waltz-erased\", and delete the person's values when `apply` gets it. If the database stores only encrypted \
         values, declare \"waltz-erased:ignored\""
    )]
    DecryptInDatabase,
    #[error(
        "`decrypt` is refused, because nothing would erase the decrypted values in this client's read model. Give the read \
         model a function for erasures (`erase=` in Python, `onErasure` in Java, `on_erasure` in Rust) that blanks the \
         person's values. If its tables hold no decrypted value, that function can do nothing"
    )]
    DecryptInReadModel,
    #[error(
        "an entity's `apply` must not decrypt, because no erasure reaches its states and snapshots. Keep the encrypted \
         value in the state, and decrypt it after a read"
    )]
    DecryptInEntity,
}

impl Events {
    /// The item that stands for all transactions of applications.
    pub const ALL: &str = "*";
    /// The item that stands for transactions without an event.
    pub const NONE: &str = "(none)";

    /// Declares these items.
    ///
    /// # Panics
    /// When [`Self::parse`] fails.
    pub fn new(items: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        Self::parse(items).unwrap_or_else(|invalid| panic!("{invalid}"))
    }

    /// Declares all transactions of applications, as an audit table needs them.
    pub fn all() -> Self {
        Self::new([Self::ALL])
    }

    /// The declaration of a read model of entities, whose client selects the changes.
    #[doc(hidden)]
    pub fn of_read_model(kinds: &[String], handles_erasures: bool) -> Self {
        Self::new(read_model::declaration(kinds, handles_erasures))
    }

    /// Whether this is the declaration of a read model of entities.
    #[doc(hidden)]
    pub fn is_of_read_model(&self) -> bool {
        self.0.contains_key(read_model::RESOLVED_ERASURE)
    }

    /// Like [`Self::new`], for items from a configuration.
    ///
    /// # Errors
    /// When there is no item, an item names one of Waltz's own records, or two items contradict each other.
    pub fn parse(items: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self, InvalidEvents> {
        let mut roles = BTreeMap::new();
        for item in items {
            let (name, role) = match item.as_ref().rsplit_once(':') {
                Some((name, "confirmed")) => (name, Role::Confirmed),
                Some((name, "ignored")) => (name, Role::Ignored),
                Some((name, "retired")) => (name, Role::Retired),
                _ => (item.as_ref(), Role::Applied),
            };
            if name.is_empty() {
                return Err(InvalidEvents::Empty);
            }
            if !is_declarable(name) {
                return Err(InvalidEvents::Reserved(name.to_owned()));
            }
            let earlier = roles.entry(name.to_owned()).or_insert(role);
            match (*earlier, role) {
                (Role::Applied, Role::Confirmed) => *earlier = role,
                (Role::Confirmed, Role::Applied) => {}
                (earlier, role) if earlier == role => {}
                _ => return Err(InvalidEvents::Contradictory(name.to_owned())),
            }
        }
        if roles.is_empty() { Err(InvalidEvents::Empty) } else { Ok(Self(Arc::new(roles))) }
    }

    /// What the database does with a transaction that has this event.
    #[doc(hidden)]
    pub fn treatment(&self, event: Option<&str>) -> Treatment {
        match (event, self.role(event)) {
            // The client rewrites them for a read model.
            (Some(ERASURE | REPAIR), _) if self.is_of_read_model() => Treatment::Apply,
            (Some(name @ (ERASURE | REPAIR)), _) => match self.0.get(name) {
                Some(Role::Applied | Role::Confirmed) => Treatment::Apply,
                Some(Role::Ignored) => Treatment::Hide,
                Some(Role::Retired) | None => Treatment::Pass,
            },
            (Some(name), _) if !is_declarable(name) => Treatment::Hide,
            (_, Some(Role::Applied | Role::Confirmed)) => Treatment::Apply,
            (None, None) => Treatment::Stall,
            _ => Treatment::Pass,
        }
    }

    fn role(&self, event: Option<&str>) -> Option<Role> {
        let is_kind = || event.and_then(read_model::kind_of_event).is_some();
        // The `*` of a read model does not stand for the kinds that it lacks.
        let of_all = || self.0.get(Self::ALL).filter(|_| !(is_kind() && self.is_of_read_model()));
        self.0.get(event.unwrap_or(Self::NONE)).or_else(of_all).copied()
    }

    /// Checks the event of a transaction that the client is about to append.
    ///
    /// # Errors
    /// When it is neither applied nor explicitly ignored.
    #[doc(hidden)]
    pub fn check_appended(&self, event: Option<&str>) -> Result<(), UndeclaredEvent> {
        let name = event.unwrap_or(Self::NONE);
        let is_ignored = self.0.get(name) == Some(&Role::Ignored);
        match self.treatment(event) {
            Treatment::Apply | Treatment::Hide => Ok(()),
            _ if is_ignored => Ok(()),
            _ => Err(UndeclaredEvent(name.to_owned())),
        }
    }

    /// The items that `apply` gets, each with whether it is confirmed.
    #[doc(hidden)]
    pub fn applied(&self) -> impl Iterator<Item = (&str, bool)> {
        // A read model's erasures have an item of their own.
        let is_resolved = |name: &str| is_correction(name) && self.is_of_read_model();
        self.0
            .iter()
            .filter(move |(name, _)| !is_resolved(name))
            .filter(|(_, role)| matches!(role, Role::Applied | Role::Confirmed))
            .map(|(name, role)| (name.as_str(), *role == Role::Confirmed))
    }

    /// The items whose rows in the marks table decide whether this instance may pass an event. An instance that applies
    /// `*` passes only what it names, so the row of `*` does not concern it. Nor does it concern erasures and repairs.
    #[doc(hidden)]
    pub fn items_of<'a>(&self, event: &'a str) -> impl Iterator<Item = &'a str> + use<'a> {
        let applies_all = matches!(self.0.get(Self::ALL), Some(Role::Applied | Role::Confirmed));
        [event].into_iter().chain((!applies_all && !is_correction(event)).then_some(Self::ALL))
    }

    /// Whether this instance passes an item although the database knows it.
    #[doc(hidden)]
    pub fn is_retired(&self, item: &str) -> bool {
        self.0.get(item) == Some(&Role::Retired)
    }

    /// Whether the service has not said what it does about erasures, or about repairs.
    #[doc(hidden)]
    pub fn is_silent_on(&self, event: &str) -> bool {
        is_correction(event) && !self.0.contains_key(event) && !self.is_of_read_model()
    }

    /// Checks an erasure or a repair that a starting service has found in the log. A repair may name the `kind` of
    /// entities that it concerns.
    ///
    /// # Errors
    /// When the service has to declare or ignore its event.
    #[doc(hidden)]
    pub fn check_found(&self, event: &str, kind: Option<&str>) -> Result<(), Unhandled> {
        let is_affected = kind.is_none() || self.treatment(kind) == Treatment::Apply;
        match event {
            ERASURE if self.is_silent_on(event) => Err(Unhandled::Erasures),
            REPAIR if self.is_silent_on(event) && is_affected => Err(Unhandled::Repairs),
            _ => Ok(()),
        }
    }

    /// Checks that the database, or its client, may get decrypted values.
    ///
    /// # Errors
    /// When nothing would erase them.
    #[doc(hidden)]
    pub fn check_decrypt(&self) -> Result<(), Unhandled> {
        match self.0.contains_key(ERASURE) {
            true => Ok(()),
            false if self.is_of_read_model() => Err(Unhandled::DecryptInReadModel),
            false => Err(Unhandled::DecryptInDatabase),
        }
    }

    /// The default name of the service's trials. All instances and copies that apply the same events share it.
    #[doc(hidden)]
    pub fn service_name(&self) -> String {
        let applied = self.applied().filter(|(name, _)| !is_correction(name));
        let names = applied.flat_map(|(name, _)| name.bytes().chain([0]));
        format!("{:016x}", stable_hash(names))
    }
}

/// Whether an event corrects earlier transactions: an erasure or a repair.
fn is_correction(event: &str) -> bool {
    matches!(event, ERASURE | REPAIR)
}

fn is_declarable(event: &str) -> bool {
    EventKind::of(Some(event)) == EventKind::Application || is_correction(event)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apply_gets_only_what_it_has_declared() {
        let events = Events::new(["paid", "refund:confirmed", "viewed:ignored", "sent:retired"]);
        for (event, treatment) in [
            (Some("paid"), Treatment::Apply),
            (Some("refund"), Treatment::Apply),
            (Some("waltz-erased"), Treatment::Pass),
            (Some("waltz-repair"), Treatment::Pass),
            (Some("waltz-timer"), Treatment::Hide),
            (Some("waltz-jobs"), Treatment::Hide),
            (Some("viewed"), Treatment::Pass),
            (Some("sent"), Treatment::Pass),
            (Some("shipped"), Treatment::Pass),
            (None, Treatment::Stall),
        ] {
            assert_eq!(events.treatment(event), treatment, "{event:?}");
        }
        let without_erasures = Events::new(["paid", "waltz-erased:ignored"]);
        assert_eq!(without_erasures.treatment(Some("waltz-erased")), Treatment::Hide);
        assert_eq!(Events::new(["waltz-erased"]).treatment(Some(ERASURE)), Treatment::Apply);
        assert_eq!(Events::all().treatment(Some(ERASURE)), Treatment::Pass);
        assert_eq!(Events::all().treatment(None), Treatment::Apply);
        assert_eq!(Events::all().treatment(Some("waltz-timer")), Treatment::Hide);
        assert_eq!(Events::new(["(none):ignored"]).treatment(None), Treatment::Pass);
    }

    #[test]
    fn a_read_model_passes_the_changes_of_other_kinds() {
        let events = Events::of_read_model(&["seat:ignored".to_owned()], false);
        assert_eq!(events.treatment(Some("waltz-changes-of(seat:ignored)")), Treatment::Apply);
        assert_eq!(events.treatment(Some("waltz-changes-of(show)")), Treatment::Pass);
        assert_eq!(events.treatment(Some(read_model::RESOLVED)), Treatment::Apply);
        assert_eq!(Events::all().treatment(Some("waltz-changes-of(show)")), Treatment::Apply);
    }

    #[test]
    fn a_decision_may_append_only_applied_and_ignored_events() {
        let events = Events::new(["paid", "viewed:ignored", "sent:retired"]);
        for event in ["paid", "viewed", "waltz-timer"] {
            assert_eq!(events.check_appended(Some(event)), Ok(()));
        }
        for event in [Some("payed"), Some("sent"), None] {
            assert!(events.check_appended(event).is_err(), "{event:?}");
        }
    }

    #[test]
    fn invalid_declarations_are_refused() {
        assert_eq!(Events::parse([""; 0]), Err(InvalidEvents::Empty));
        assert_eq!(Events::parse([":ignored"]), Err(InvalidEvents::Empty));
        let reserved = InvalidEvents::Reserved("waltz-timer".to_owned());
        assert_eq!(Events::parse(["waltz-timer"]), Err(reserved));
        let contradictory = InvalidEvents::Contradictory("paid".to_owned());
        assert_eq!(Events::parse(["paid", "paid:ignored"]), Err(contradictory));
        assert_eq!(Events::new(["paid", "paid:confirmed"]), Events::new(["paid:confirmed"]));
    }

    #[test]
    fn the_name_of_a_service_depends_only_on_the_events_that_it_applies() {
        let name = Events::new(["paid", "refund"]).service_name();
        assert_eq!(
            Events::new(["refund:confirmed", "paid", "viewed:ignored", ERASURE]).service_name(),
            name
        );
        assert_ne!(Events::new(["paid", "shipped"]).service_name(), name);
    }
}
