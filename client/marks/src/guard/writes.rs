//! Finds the tables that the application's statements write, for the checks of its tests.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use super::lexer::Token;

const VERBS: &[&str] = &["INSERT", "UPDATE", "DELETE", "REPLACE", "MERGE", "TRUNCATE", "COPY"];
/// The words that may stand between a verb and its table.
const MODIFIERS: &[&str] = &[
    "INTO",
    "FROM",
    "ONLY",
    "TABLE",
    "OR",
    "IGNORE",
    "REPLACE",
    "ABORT",
    "FAIL",
    "ROLLBACK",
    "LOW_PRIORITY",
];

/// The target of a statement, in lower case.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    pub(crate) schema: Option<String>,
    pub(crate) table: String,
}

/// The targets of all statements so far. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Writes(Arc<Mutex<BTreeSet<Target>>>);

impl Writes {
    pub(super) fn record(&self, tokens: &[Token<'_>]) {
        // This leaves out `FOR UPDATE` and `ON DUPLICATE KEY UPDATE`.
        let begins_statement =
            |at: usize| at == 0 || matches!(tokens[at - 1], Token::Symbol(";" | "(" | ")"));
        let targets = (0..tokens.len())
            .filter(|at| begins_statement(*at) && is_one_of(tokens[*at], VERBS))
            .filter_map(|at| target(&tokens[at + 1..]));
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(targets);
    }

    pub(crate) fn targets(&self) -> BTreeSet<Target> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

fn is_one_of(token: Token<'_>, words: &[&str]) -> bool {
    matches!(token, Token::Word(word) if words.iter().any(|it| it.eq_ignore_ascii_case(word)))
}

fn target(tokens: &[Token<'_>]) -> Option<Target> {
    let name = |token: &Token<'_>| match token {
        Token::Word(name) | Token::Quoted(name) => Some(name.to_lowercase()),
        Token::Symbol(_) => None,
    };
    let start = tokens.iter().position(|token| !is_one_of(*token, MODIFIERS))?;
    Some(match &tokens[start..] {
        [schema, Token::Symbol("."), table, ..] => {
            Target { schema: Some(name(schema)?), table: name(table)? }
        }
        _ => Target { schema: None, table: name(&tokens[start])? },
    })
}
