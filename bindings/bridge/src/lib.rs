//! The layer between the Rust client and its bindings, with all the logic that Python and Java share.
//!
//! A binding holds [`Object`]s, starting from the [`library`], and calls their methods by name with [`Value`]s. Each
//! [`Call`] is a future: a thread can block on one call, or wait for many through [`Completions`].
//!
//! The bridge never calls into Python or Java. The binding fetches work for the application through calls named `next`,
//! which return a task and an object that accepts the answer. Callbacks therefore run on the binding's own threads, and
//! the bridge holds no references to garbage-collected objects.
//!
//! A mark is passed as a number: the id of the last transaction, or -1. A position is a list of a mark and a log id.

mod asking;
mod callbacks;
mod checks;
mod completions;
mod connection;
mod draft;
mod engine;
mod entities;
mod envelopes;
mod feed;
mod health;
mod import;
mod library;
mod lock_texts;
mod logging;
mod marks;
mod read_model;
mod rebuild;
mod recorder;
mod running_jobs;
mod schedules;
mod submitted;
mod tasks;
mod trial;
mod value;
mod vault;
mod workers;
mod write_guard;

/// One thread makes an append and another one frees it, which is slow with the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub use completions::Completions;
pub use library::library;
pub use value::call::{Call, Ended};
pub use value::fault::Fault;
pub use value::{Arguments, Object, Target, Value, lock_kind_name, mark_number, micros};
