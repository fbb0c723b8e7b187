//! The Rust API of entities.
//!
//! | file | contents |
//! |---|---|
//! | `waiting.rs` | [`Entities::wait_until`] |
//! | `handle.rs` | [`Entities`], the entities of one type |
//! | `deciding.rs` | [`EntityDecision`], a decision on entities of any types |
//! | `set.rs` | [`EntitySet`], the entities of a decision with the types of their states and changes |
//! | `typed.rs`, `program.rs` | the `Model` of a Rust type; the identity of its code |
//! | `changes.rs` | encoding and decoding an entity's changes |
//! | `names.rs` | the stored names of an entity's changes |
//! | `entity.rs` | the trait that an application implements |
//! | `evolution.rs`, `decoding.rs` | upcasts and retired fields; decoding a change as one type |
//! | `outline.rs` | comparing Rust values |

mod changes;
mod deciding;
mod decoding;
mod entity;
mod evolution;
mod handle;
#[cfg(feature = "workers")]
mod names;
mod outline;
mod program;
mod set;
mod typed;
mod waiting;

pub use changes::decode_change;
pub use deciding::{Answer, EntityDecision};
pub use entity::Entity;
pub use evolution::Evolution;
pub use handle::Entities;
#[cfg(feature = "workers")]
pub(crate) use names::{change_name, change_names};
pub use set::{EntityRef, EntitySet};
