//! The client of Waltz for other languages. All that Java and Python have in common is here.
//!
//! A language holds [`Object`]s, beginning with the [`library`], and calls them by name with [`Value`]s. Each
//! [`Call`] is a future: a thread waits for it, or [`Completions`] collect many.
//!
//! The bridge never calls a language. What the application has to do comes out of calls named `next`, with an
//! object that takes the answer. So callbacks run on threads of the language, and the bridge holds nothing that a
//! garbage collector would have to know of.
//!
//! A mark is a number: the id of the last transaction, or -1. A position is a list of a mark and a log's id.

mod asking;
mod call;
mod callbacks;
mod cluster;
mod completions;
mod connection;
mod draft;
mod engine;
mod fault;
mod feed;
mod health;
mod library;
mod logging;
mod marks;
mod recorder;
mod submitted;
mod value;

/// One thread makes an append and another one frees it, which is slow with the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub use call::{Call, Ended};
pub use completions::Completions;
pub use fault::Fault;
pub use library::library;
pub use value::{Arguments, Object, Target, Value, lock_kind_name, mark_number, micros};
