//! The paths and names that released versions had. They are hidden from the documentation; new code does not use them.
//!
//! A module that still exists re-exports its old names from the `old_*` module here.

pub use crate::access::rate;
pub use crate::codec::{crc, hash};
pub use crate::diagnostics::{measure, recorder, transcript};
pub use crate::io::{address, tls};
pub use crate::locks as lock;
pub use crate::log::{lineage, time_search as search};
pub use crate::text::{duration, lists as words, repeats};

pub mod archiving {
    pub use crate::log::archiving::{ObjectSizes as PieceSizes, *};
}

pub mod council {
    pub use crate::metadata_quorum::{
        MetadataQuorum as Council, MetadataQuorumConfig as CouncilConfig,
        MetadataQuorumOutput as CouncilOutput, MetadataQuorumOutputs as CouncilOutputs, *,
    };
}

pub mod membership {
    pub use crate::cluster::{
        ArchiveHold as ArchiveTerms, DiskGeneration as DiskStamp, HoldsChange as TermsChange,
        LogHolds as LogTerms, MetadataCopy as Recollection, MetadataEntry as Fact,
        PlacementRequest as PlacementWish, RetentionHolds as Terms, Voter as Seat, Voters as Seats,
        *,
    };
    pub use crate::metadata_quorum::{Restoration, RestorationError, lacking, restoration};
}

pub mod outputs {
    pub use crate::io::outputs::{OutboundMessage as Letter, *};
}

pub(crate) mod old_client {
    pub use crate::client::{CallLimits as Patience, SearchPage as Found};
}

pub(crate) mod old_wire {
    pub use crate::wire::NodeInfo as NodeStanding;
}
