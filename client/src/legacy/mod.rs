//! Batches and carriers. They remain supported, but new services rarely need them.
//!
//! | instead of | prefer | because |
//! |---|---|---|
//! | a [`Batch`] | a group: [`AppendRequest::followed_by`](crate::AppendRequest::followed_by) | each record gets its own id, event name and locks |
//! | a [`Carrier`] within one log | `workers::message` | messages are batched, need no stored origins, and exist in every language |
//!
//! Only a carrier transfers from one log to another.

mod carrier;

pub use crate::legacy::carrier::{
    Carrier, CarrierError, CarrierProgress, Carriers, Delivery, Origin, OriginError, Recipient,
    Stuck,
};
pub use crate::values::batch::{Batch, BatchError, BatchRecord, Batches};
