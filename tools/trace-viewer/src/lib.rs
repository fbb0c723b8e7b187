//! A run for its readers: what happened in words, what each event is about, what led to it, and how
//! far every log was meanwhile.
//!
//! ```text
//!  simulator ─────┐                              ┌─▶ lines of text
//!                 ├─▶ Notes ── finish ─▶ Chronicle
//!  waltz replay ──┘                              └─▶ a page, in one file
//! ```
//!
//! [`Notes`] takes events as they come. A [`Timeline`] is complete: each event knows the one that led
//! to it. Both judge nothing: which promise is broken, others say.

mod about;
mod bands;
mod causes;
mod event;
mod filter;
mod locks;
mod notes;
mod page;
mod recording;
mod sessions;
mod states;
#[cfg(test)]
mod testing;
mod timeline;
mod words;

pub use about::{About, UpTo};
pub use event::{Event, Kind, Lane};
pub use filter::Filter;
pub use locks::LockUse;
pub use notes::Notes;
pub use page::{Told, write_page};
pub use recording::read_recording;
pub use sessions::Beginning;
pub use timeline::Timeline;
pub use words::{entry, frame};
