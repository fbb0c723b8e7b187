//! The archive of Waltz: it writes trimmed history to an object store, and reads it again.
//!
//! It knows no cluster: an operator's command writes (`waltz admin partition trim --archive`), and
//! a node reads the records that its machine asks for through `StorePort`. They are verified here,
//! and once more by the machine. Only the feature `store` knows where the objects are: the rest
//! reads and writes them over any [`PieceStore`], in the simulation, too.

#[cfg(feature = "store")]
mod error;
#[cfg(feature = "store")]
mod inventory;
mod piece;
#[cfg(feature = "store")]
mod port;
mod reader;
#[cfg(feature = "s3")]
mod s3;
#[cfg(all(feature = "store", not(feature = "s3")))]
#[path = "s3_absent.rs"]
mod s3;
#[cfg(all(test, feature = "s3"))]
mod s3_tests;
mod statistics;
#[cfg(feature = "store")]
mod store;
pub mod stream;
#[cfg(test)]
mod testing;

#[cfg(feature = "store")]
pub use error::ArchiveError;
#[cfg(feature = "store")]
pub use inventory::{Inventory, LogLine};
pub use piece::{LogName, PIECE_BYTES, Piece, PieceWriter, SoundPiece};
#[cfg(feature = "store")]
pub use port::StorePort;
pub use reader::{ArchiveReader, PieceStore};
pub use statistics::ArchiveStatistics;
#[cfg(feature = "store")]
pub use store::Archive;
