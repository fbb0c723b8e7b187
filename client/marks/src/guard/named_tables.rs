//! Finds the tables that the statements of `apply` name, for the checks of tests.

use std::collections::BTreeSet;

use super::lexer::Token;
use super::rules::starts_with;

/// Names in lower case and without their schema. Not every name is a table's: `FROM` also occurs in `EXTRACT`.
#[derive(Debug, Default)]
pub(crate) struct NamedTables {
    pub(crate) read: BTreeSet<String>,
    pub(crate) inserted: BTreeSet<String>,
    pub(crate) deleted: BTreeSet<String>,
}

impl NamedTables {
    pub(super) fn record(&mut self, tokens: &[Token<'_>]) {
        self.read.extend(names_after(tokens, &["FROM|JOIN"]));
        self.inserted.extend(names_after(tokens, &["INTO"]));
        self.deleted.extend(names_after(tokens, &["DELETE", "FROM"]));
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.read.extend(other.read);
        self.inserted.extend(other.inserted);
        self.deleted.extend(other.deleted);
    }
}

fn names_after(tokens: &[Token<'_>], keywords: &[&str]) -> impl Iterator<Item = String> {
    let starts = (0..tokens.len()).filter(|at| starts_with(&tokens[*at..], keywords));
    starts.filter_map(|at| match tokens[at + keywords.len()..] {
        [_, Token::Symbol("."), Token::Word(name) | Token::Quoted(name), ..]
        | [Token::Word(name) | Token::Quoted(name), ..] => Some(name.to_lowercase()),
        _ => None,
    })
}
