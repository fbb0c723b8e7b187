//! `Call`, what the driver keeps of a decision while the machine knows only its number.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use waltz_entities::{Entity, Name};

use crate::entities::model::Decision;
use crate::entities::staging::Staging;
use crate::entities::store::Store;
use crate::entities::subject::Member;
use crate::values::gate::Gate;

/// `members`, `entities` and `stores` have the same order.
pub(in crate::entities) struct Call {
    pub(in crate::entities) members: Arc<[Member]>,
    pub(in crate::entities) entities: Vec<Entity>,
    pub(in crate::entities) stores: Vec<Arc<Store>>,
    /// `None` only tries whether the entities can be used.
    pub(in crate::entities) decision: Option<Arc<dyn Decision>>,
    pub(in crate::entities) request: Option<Name>,
    /// Takes the decision's transactions instead of the log, if a job has made it.
    pub(in crate::entities) staging: Option<Arc<Staging>>,
    pub(in crate::entities) trace: Vec<(String, String)>,
    pub(in crate::entities) gate: Gate,
    /// Whether the decision's latest run has had transactions.
    pub(in crate::entities) writes: Arc<AtomicBool>,
}
