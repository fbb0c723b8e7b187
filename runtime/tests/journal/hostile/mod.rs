//! Fuzzes journal recovery. A random generator or a coverage-guided fuzzer mutates a small journal, which is then
//! inspected, opened and read.
//!
//! There are two kinds of mutation. *Damage* leaves the checksums unchanged: recovery must neither invent an entry nor
//! lose one silently. A *forgery* recomputes the checksums to reach the code behind them: that code only has to
//! terminate cleanly.

mod choices;
mod forgery;
mod mutation;
mod structure;
mod verdict;

use std::sync::LazyLock;

use choices::Choices;
use structure::Structure;
use waltz_test_disks::Contents;

use super::sample;

/// The journal before anything happened to it.
static INTACT: LazyLock<(Contents, Structure)> = LazyLock::new(|| {
    let contents = sample::write();
    let structure = Structure::of(&contents);
    (contents, structure)
});

/// Changes the journal as these bytes tell, and checks what is made of it.
///
/// # Panics
/// When a promise is broken, or what is checked panics.
pub(crate) fn check(input: &[u8]) {
    let (intact, structure) = &*INTACT;
    let mut choices = Choices::new(input);
    let mut changed = intact.clone();
    let is_forged = choices.below(3) == 0;
    for _ in 0..1 + choices.below(6) {
        mutation::apply(&mut changed, structure, &mut choices);
    }
    if is_forged {
        forgery::apply(&mut changed);
        verdict::of_forgery(&changed);
    } else {
        verdict::of_damage(intact, structure, &changed);
    }
}
