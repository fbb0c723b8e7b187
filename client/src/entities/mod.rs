//! Entities (event-sourced aggregates): state that is a fold over the changes under one lock, and decisions that append
//! further changes.
//!
//! The crate `waltz-entities` has the rules by which decisions are run, committed and answered. This folder drives that
//! machine, and keeps the states. Only `api/` knows Rust types. The rest reaches the application through `model.rs` and
//! the cluster through the client, so the bindings and the simulator run it unchanged. Each row imports only from the
//! rows below it:
//!
//! | file | contents |
//! |---|---|
//! | `api/` | the Rust API |
//! | `inspect/` | reading, changing and repairing entities without their code |
//! | `waiting.rs` | waiting until a state meets a condition |
//! | `engine.rs` | decisions, repairs and waits for a read model, for any language |
//! | `checks.rs`, `recorded.rs` | the check and the recorded changes for an application's tests |
//! | `driver/` | the machine of each partition, and its tasks |
//! | `store.rs`, `cache.rs`, `known.rs` | one handle's entities in memory; loading an entity |
//! | `replay.rs` | an entity's whole history, and the change that has made its state impossible to copy |
//! | `read_model/` | the changes that a SQL read model gets |
//! | `snapshots.rs` | which snapshots are written and used |
//! | `registration.rs`, `placement.rs` | the check of the layout, the retention hold, and the rule that keeps a key in one partition |
//! | `cursor.rs` | an entity's position in the log, its repairs and claims, and when a snapshot is due |
//! | `kind.rs`, `model.rs` | an entity type's settings, and the application's code |
//! | `staging.rs` | decisions that a job appends |
//! | `attachments.rs`, `request.rs`, `subject.rs` | what a decision is about, and what it carries besides changes |
//! | `layout.rs`, `home.rs` | the layout record, and the homes that it can record |
//! | `format.rs` | what the log holds, and which changes belong to an entity |
//! | `losses.rs` | whether a program has understood a change completely |
//! | `json.rs` | JSON with exact numbers |

mod api;
mod attachments;
mod cache;
mod checks;
mod codeless;
mod cursor;
mod driver;
mod engine;
mod error;
pub(crate) mod format;
mod head;
mod home;
pub(crate) mod inspect;
pub(crate) mod json;
mod kind;
mod known;
pub(crate) mod layout;
mod losses;
mod model;
mod placement;
mod read_model;
mod recorded;
mod refusals;
mod registration;
mod replay;
mod request;
mod snapshots;
pub(crate) mod staging;
mod store;
mod subject;
mod waiting;
mod walk;

pub use api::{
    Answer, Entities, Entity, EntityDecision, EntityRef, EntitySet, Evolution, decode_change,
};
#[cfg(feature = "workers")]
pub(crate) use api::{change_name, change_names};
pub use error::{ChangeError, DecideError, EntityError};
pub use home::Home;
pub use request::Request;

/// Entities whose states are not Rust types, for the Python and Java clients and for database integrations.
pub mod untyped_entities {
    pub use waltz_entities::Earlier;

    pub use super::engine::{CallOptions, Engine, Target};
    pub use super::format::{json_of, keyed_changes};
    pub use super::inspect::{Contents, OwnedRecord, Owner};
    pub use super::losses::{Loss, change_losses};
    pub use super::model::{
        Called, Change, Decision, Difference, Model, Proposal, Rejected, RoundTask, State,
        uncopyable,
    };
    pub use super::read_model::{
        ChangeRun, ReadModelStep, ResolvedChange, repairs_of_resolved, steps_of_resolved,
    };
    pub use super::recorded::{RecordedChange, recorded_changes};
    pub use super::staging::Staging;
    pub use super::subject::Subject;
}
