//! The HTTP tests of an earlier release. Only `.ci/release released` builds this program, after it has unpacked the
//! release into `WALTZ_TEST_SOURCES` and listed the modules.
#![allow(warnings, reason = "the sources must stay as they were released")]

/// Gives the tests the program under test, and the examples of their own release.
macro_rules! env {
    ("CARGO_BIN_EXE_waltz-tested") => {
        std::env!("WALTZ_TEST_PROGRAM")
    };
    ("CARGO_MANIFEST_DIR") => {
        concat!(std::env!("WALTZ_TEST_SOURCES"), "/e2e-tests")
    };
    ($name:literal) => {
        std::env!($name)
    };
}

include!("../../../target/released/modules.rs");
