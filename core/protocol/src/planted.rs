//! Deliberate faults that the test suite must catch. They exist only with the `planted-bugs`
//! feature, which nothing but the simulation turns on; without it [`Planted::has`] is `false` at
//! compile time.
//!
//! As in mutation testing, the bugs show that the checks can fail. They are enabled at several levels:
//!
//! - in one replica: `storage/tests/planted.rs`;
//! - in randomized component simulations: `core/explorer/`;
//! - in the model checker, which finds the shortest counterexample: `core/explorer/src/sessions/exhaustive.rs`;
//! - in whole clusters: `sim-tests/tests/planted.txt`.
//!
//! Each crate declares its own bugs with [`planted_bugs!`](crate::planted_bugs), in its module `planted`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Declares an enum of a crate's planted bugs. Their names must be unique among all crates.
#[macro_export]
macro_rules! planted_bugs {
    ($name:ident: $($(#[$doc:meta])+ $bug:ident,)+) => {
        /// The rules of this crate that a simulation can break.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$doc])+ $bug,)+
        }

        impl $name {
            /// All bugs of this crate.
            pub const ALL: &[$crate::planted::PlantedBug] =
                &[$($crate::planted::PlantedBug::named(stringify!($bug)),)+];
        }

        impl From<$name> for $crate::planted::PlantedBug {
            #[inline]
            fn from(bug: $name) -> Self {
                $name::ALL[bug as usize]
            }
        }
    };
}

planted_bugs! {
    ProtocolBug:
    /// An archiver does not delete objects that another object contains.
    KeepDoubles,
}

/// A bug of any crate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PlantedBug {
    name: &'static str,
    /// The FNV-1a hash of the name. States store this number, so that they can be serialized.
    id: u64,
}

impl PlantedBug {
    #[doc(hidden)]
    pub const fn named(name: &'static str) -> Self {
        let mut id = 0xcbf2_9ce4_8422_2325_u64;
        let mut rest = name.as_bytes();
        while let [byte, later @ ..] = rest {
            id = (id ^ *byte as u64).wrapping_mul(0x100_0000_01b3);
            rest = later;
        }
        Self { name, id }
    }

    /// The name of the bug's enum variant.
    pub fn name(self) -> &'static str {
        self.name
    }
}

impl fmt::Debug for PlantedBug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// Selects a deliberate bug that Waltz's own simulations must detect. Applications use [`Planted::NONE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Planted {
    #[cfg(feature = "planted-bugs")]
    bug: Option<u64>,
}

impl Planted {
    /// Whether this build can plant bugs. It changes the encoding of every state that includes a `Planted`.
    #[doc(hidden)]
    pub const ARE_BUILT_IN: bool = cfg!(feature = "planted-bugs");

    /// No bug is enabled.
    pub const NONE: Self = Self {
        #[cfg(feature = "planted-bugs")]
        bug: None,
    };

    /// Enables one bug.
    #[cfg(feature = "planted-bugs")]
    pub fn bug(bug: impl Into<PlantedBug>) -> Self {
        Self { bug: Some(bug.into().id) }
    }

    /// Whether `bug` is enabled. Always false without the `planted-bugs` feature.
    #[cfg_attr(not(feature = "planted-bugs"), expect(unused_variables))]
    #[inline]
    pub fn has(self, bug: impl Into<PlantedBug>) -> bool {
        #[cfg(feature = "planted-bugs")]
        {
            self.bug == Some(bug.into().id)
        }
        #[cfg(not(feature = "planted-bugs"))]
        {
            false
        }
    }
}
