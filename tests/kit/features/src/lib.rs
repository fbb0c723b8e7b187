//! This crate has no code. Its manifest gives every selection of packages that includes it the features of the whole
//! workspace, so that `cargo test` and `cargo test --workspace` share one build.
