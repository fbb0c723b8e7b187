//! The archive of Waltz: it writes history to an object store, and reads it again.
//!
//! A node's [`Archiver`] writes it, or an operator's command. A node reads the records that its machine asks for
//! through `StorePort`. They are verified here, and once more by the machine. Only the feature `store` knows where the
//! objects are: the rest reads and writes them over any [`PieceStore`], in the simulation, too.

mod archiver;
#[cfg(feature = "store")]
mod audit;
#[cfg(all(test, feature = "store"))]
mod audit_tests;
mod blocks;
#[cfg(feature = "store")]
mod catalog;
#[cfg(feature = "store")]
mod chain;
#[cfg(feature = "store")]
mod credentials;
#[cfg(feature = "store")]
mod deadline;
#[cfg(feature = "store")]
mod directory;
#[cfg(feature = "store")]
mod error;
#[cfg(feature = "store")]
mod fallback;
#[cfg(feature = "store")]
mod finding;
#[cfg(feature = "store")]
mod inventory;
#[cfg(feature = "store")]
mod moment;
#[cfg(feature = "store")]
mod moment_gaps;
#[cfg(all(test, feature = "store"))]
mod moment_tests;
mod packer;
mod piece;
mod piece_store;
#[cfg(feature = "store")]
mod port;
#[cfg(feature = "store")]
mod publishing;
mod reader;
#[cfg(feature = "store")]
mod retry;
#[cfg(feature = "s3")]
mod s3;
#[cfg(all(feature = "store", not(feature = "s3")))]
#[path = "s3_absent.rs"]
mod s3;
#[cfg(all(test, feature = "s3"))]
mod s3_tests;
mod sound;
mod statistics;
#[cfg(feature = "store")]
mod store;
#[cfg(all(test, feature = "store"))]
mod store_tests;
pub mod stream;
#[cfg(feature = "store")]
mod takeover;
#[cfg(test)]
mod testing;

pub use archiver::{Archiver, ArchiverConfig};
#[cfg(feature = "store")]
pub use audit::RestoreWindow;
#[cfg(feature = "store")]
pub use catalog::{Catalog, CatalogLog, CatalogPartition, Catalogs};
#[cfg(feature = "store")]
pub use chain::Chain;
#[cfg(feature = "store")]
pub use error::ArchiveError;
#[cfg(feature = "store")]
pub use finding::{Finding, Gap, GapCause};
#[cfg(feature = "store")]
pub use inventory::{Inventory, LogLine};
#[cfg(feature = "store")]
pub use moment::{BACKUP_CONSUMER, Moment, MomentError, State, StateLog, StatePartition};
#[cfg(feature = "store")]
pub use moment_gaps::{Omitted, RestoreGap};
pub use packer::Packer;
pub use piece::{LogName, PIECE_BYTES, Piece, PieceFormat, PieceWriter};
pub use piece_store::PieceStore;
#[cfg(feature = "store")]
pub use port::StorePort;
#[cfg(feature = "store")]
pub use publishing::Stall;
pub use reader::ArchiveReader;
pub use sound::SoundPiece;
pub use statistics::ArchiveStatistics;
#[cfg(feature = "store")]
pub use store::Archive;
#[cfg(feature = "store")]
pub use takeover::TakeoverError;
