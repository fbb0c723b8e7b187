//! Tests sessions against real replicas: scenarios as transcripts, and corruption in every record. Random runs and
//! explorations of the same cluster are in [`crate`].

mod corruption;
mod scenarios;
mod script;
