//! Restates every exhaustive type and every public trait of `waltz-client`, `waltz-sql` and `waltz-marks` as it was
//! released in 0.1.2 (a00cbc5e). That includes re-exported types, and types that only occur in fields or signatures.
//! Compiling this module is the test.
//!
//! If it fails to compile, the change would break applications too. Undo the change, and leave these definitions alone:
//!
//! - A released exhaustive type gets no new variant or field. Put additions into new `#[non_exhaustive]` types.
//! - Marking a released type `#[non_exhaustive]` is a break as well.
//! - A new item of a released trait needs a default.
//! - Hiding an item from the docs is no break.
//!
//! When a release exports a new exhaustive type or a new trait, add it here. `.ci/parts/semver` checks the rest of the
//! API, but does not see re-exported types.

/// Expands each definition to code that names all its variants and fields, with their types, and has no wildcard.
macro_rules! released {
    ($($keyword:ident $($path:ident)::+ $(<$argument:ty>)? $({ $($braced:tt)* })? $(( $($tuple:tt)* ))?;)*) => {
        $(const _: () = {
            type Released = $($path)::+ $(<$argument>)?;
            released!(@$keyword [$($path)::+] $({ $($braced)* })? $(( $($tuple)* ))?);
        };)*
    };
    (@enum $path:tt {
        $($variant:ident $({ $($field:ident: $named:ty),* $(,)? })? $(( $($unnamed:ty),* ))?),* $(,)?
    }) => {
        let _ = |value: Released| match value {
            $(Released::$variant $({ $($field: _),* })? $(( $(released!(@any $unnamed)),* ))? => {})*
        };
        $(released!(@struct [Released::$variant] $({ $($field: $named),* })? $(( $($unnamed),* ))?);)*
    };
    (@struct [$($path:tt)*] { $($field:ident: $named:ty),* $(,)? }) => {
        let _: fn(($($named,)*)) -> Released = |($($field,)*)| $($path)* { $($field),* };
    };
    (@struct [$($path:tt)*] ( $($unnamed:ty),* )) => {
        let _: fn($($unnamed),*) -> Released = $($path)*;
    };
    (@struct [$($path:tt)*]) => {
        let _: fn() -> Released = || $($path)*;
    };
    (@any $unnamed:ty) => {
        _
    };
}

mod admin;
mod client;
mod protocol;
mod sql;
mod status;
mod traits;

/// Stands for the type parameter of a generic type.
type Argument = std::fmt::Error;
