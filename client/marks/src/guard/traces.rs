//! Collects what the statements of a tried `apply` reveal about [generated](crate::generated) values.

use std::collections::BTreeSet;

use super::calls;
use super::effects::Effects;
use super::lexer::{Lexer, Token};
use crate::dialect::Dialect;

/// The catalog is not asked about more names than this.
const MOST_NAMES: usize = 512;
/// The longest name of a table in MySQL, in characters.
const LONGEST_NAME: usize = 64;

/// What the statements of one decision's `apply` may have done.
#[derive(Debug, Default)]
pub(crate) struct Traces {
    /// Whether their text alone shows that they may have generated a value.
    pub(crate) may_generate_value: bool,
    pub(crate) may_use_defaults: bool,
    /// On MySQL, each word that may be the name of a table. All are safe to write between quotes.
    pub(crate) names: BTreeSet<String>,
}

impl Traces {
    pub(super) fn record(&mut self, dialect: Dialect, tokens: &[Token<'_>], effects: &Effects<'_>) {
        self.may_use_defaults |= effects.inserts;
        self.may_generate_value |= calls::may_generate_value(tokens);
        if dialect == Dialect::MySql && !self.may_generate_value {
            self.names.extend(tokens.iter().filter_map(name_in).map(str::to_owned));
            self.may_generate_value = self.names.len() > MOST_NAMES;
        }
    }
}

/// Whether SQL text, such as a definition from the catalog, may give another value if it is executed again.
pub(crate) fn may_generate_value(dialect: Dialect, sql: &str) -> bool {
    calls::may_generate_value(&Vec::from_iter(Lexer::new(dialect, sql)))
}

fn name_in<'a>(token: &Token<'a>) -> Option<&'a str> {
    let (Token::Word(text) | Token::Quoted(text)) = *token else { return None };
    // MySQL's names have no characters beyond the Basic Multilingual Plane.
    let is_in_name = |letter: char| (' '..='\u{ffff}').contains(&letter) && !"'\\".contains(letter);
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
    (!is_number && text.chars().count() <= LONGEST_NAME && text.chars().all(is_in_name))
        .then_some(text)
}
