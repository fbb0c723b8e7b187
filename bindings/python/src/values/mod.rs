//! The bridge's values as Python objects. A value can be an object, whose calls return further values.

pub(crate) mod convert;
pub(crate) mod object;
pub(crate) mod transaction;
pub(crate) mod waiting;
