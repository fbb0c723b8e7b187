//! The names that released versions had. They are hidden from the documentation; new code does not use them.

pub use crate::{
    ArchiveObject as Piece, Manifest as Catalog, ManifestLog as CatalogLog,
    ManifestPartition as CatalogPartition, Manifests as Catalogs, ObjectFormat as PieceFormat,
    ObjectSource as PieceStore, ObjectWriter as PieceWriter, RestoreTime as Moment,
    RestoreTimeError as MomentError, VerifiedObject as SoundPiece,
};
