//! The only two ways between a Rust entity's changes and their JSON.

use std::mem::discriminant;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use super::entity::Entity;
use super::outline::Outline;
use crate::connection::dynamic::said_by;
use crate::entities::error::{ChangeError, EntityError};
use crate::entities::model::{Difference, unwritable};

/// Decodes a stored change, with the upcasts and retired fields of [`Entity::evolution`].
///
/// `is_strict` makes it an error if the type lacks one of the change's fields or rounds one of its numbers. Waltz sets it
/// for the transactions after a partition's layout record with the label `changes=declared`.
///
/// # Errors
/// When the JSON is no change of this entity, or the application's code panics.
pub fn decode_change<E: Entity>(json: &[u8], is_strict: bool) -> Result<E::Change, ChangeError> {
    catching(|| E::evolution().decode(json, is_strict)).map_err(ChangeError::unreadable)?
}

/// Encodes a new change, if it comes back from its JSON as it is.
pub(super) fn encode_change<E: Entity>(change: &E::Change) -> Result<Bytes, EntityError> {
    let failed = |error: serde_json::Error| EntityError::Unwritable(error.to_string());
    let outline = Outline::of(change).map_err(failed)?;
    let json = serde_json::to_vec(change).map_err(|error| match outline.compound_key() {
        Some(path) => unwritable(format!("{} is a map whose keys JSON can't hold", place(&path))),
        None => failed(error),
    })?;
    let decoded = decode_change::<E>(&json, false).map_err(unwritable)?;
    let other = Outline::of(&decoded).map_err(failed)?;
    if outline != other {
        // A hash map that is written as a list has another order each time.
        let in_order = outline.difference(&other);
        if let Some(Difference { path, detail, .. }) =
            in_order.filter(|_| outline.sorted() != other.sorted())
        {
            return Err(unwritable(format!("after that, {} {detail}", place(&path))));
        }
    }
    // The variants of an untagged enum may have the same outline.
    if discriminant(change) != discriminant(&decoded) {
        return Err(unwritable("it would come back as another variant"));
    }
    Ok(json.into())
}

fn place(path: &str) -> String {
    if path.is_empty() { "the change".to_owned() } else { format!("the field `{path}`") }
}

/// Runs the application's code. An error is the message of its panic.
pub(super) fn catching<T>(code: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(code)).map_err(|panic| said_by(&*panic).to_owned())
}
