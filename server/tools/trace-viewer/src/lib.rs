//! The trace viewer: shows a simulation or a flight recording as text or HTML, with each event's description and cause,
//! and the position of every log at that time.
//!
//! ```text
//!  simulator ─────┐                              ┌─▶ lines of text
//!                 ├─▶ Notes ── finish ─▶ Timeline
//!  waltz replay ──┘                              └─▶ a page, in one file
//! ```
//!
//! [`Notes`] collects events as they happen. A [`Timeline`] is the finished trace, in which each event is linked to its
//! cause. The caller reports invariant violations.

mod about;
mod bands;
mod causes;
mod event;
mod filter;
mod lines;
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

pub use about::Beginning;
pub use about::LockUse;
pub use about::{About, UpTo};
pub use event::{Event, Kind, Lane};
pub use filter::Filter;
pub use notes::Notes;
pub use page::{Told, write_page};
pub use recording::read_recording;
pub use timeline::Timeline;
pub use words::{entry, frame};
