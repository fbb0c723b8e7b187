//! Finds out what SQL text may change: rows, settings or sequences.

use super::calls::calls_unknown_function;
use super::lexer::Token;
use super::rules::{Verdict, starts_with};
use crate::dialect::Dialect;

pub(super) struct Effects<'a> {
    /// The keyword for which a decision may not run the text.
    pub(super) writing_word: Option<&'a str>,
    /// Whether the text may change a setting or a constraint's mode for the rest of the database transaction.
    pub(super) changes_setting: bool,
    /// Whether the text may insert rows or draw from a sequence, other than through a trigger.
    pub(super) inserts: bool,
}

impl<'a> Effects<'a> {
    pub(super) fn of(
        dialect: Dialect,
        sql: &str,
        tokens: &[Token<'a>],
        statements: &[(&str, Verdict)],
    ) -> Self {
        let has = |words: &str| {
            statements.iter().any(|(first, _)| starts_with(&[Token::Word(first)], &[words]))
        };
        let calls = calls_unknown_function(tokens);
        Self {
            writing_word: writing_word(dialect, tokens),
            changes_setting: has("SET|RESET|PRAGMA|DO|CALL|EXECUTE")
                || calls && has("SELECT|WITH|VALUES|DECLARE")
                || mentions(sql, "set_config"),
            inserts: calls
                || ["insert", "replace", "copy", "default"].iter().any(|word| mentions(sql, word)),
        }
    }
}

/// The statements of a decision in a trial. Of the others, PostgreSQL's read-only mode would allow some.
pub(super) const READING: &[&str] = &[
    "SELECT",
    "WITH",
    "VALUES",
    "TABLE",
    "SHOW",
    "EXPLAIN",
    "DESCRIBE",
    "DESC",
    "PRAGMA",
    "SET",
    "RESET",
    "DECLARE",
    "FETCH",
    "MOVE",
    "CLOSE",
    "PREPARE",
    "EXECUTE",
    "DEALLOCATE",
    "SAVEPOINT",
    "RELEASE",
    "ROLLBACK",
];

/// Returns the first keyword by which the text could change rows or tables.
fn writing_word<'a>(dialect: Dialect, tokens: &[Token<'a>]) -> Option<&'a str> {
    tokens.split(|token| *token == Token::Symbol(";")).find_map(|tokens| {
        let is_reading = |at: usize| READING.iter().any(|word| starts_with(&tokens[at..], &[word]));
        // The statement after a common table expression.
        let follows_with = |at: &usize| {
            tokens[at - 1] == Token::Symbol(")")
                && starts_with(&tokens[*at..], &["INSERT|UPDATE|DELETE|REPLACE"])
                && tokens.get(at + 1) != Some(&Token::Symbol("("))
        };
        let at = if is_reading(0) { (1..tokens.len()).find(follows_with)? } else { 0 };
        match tokens.get(at) {
            Some(Token::Word(word)) => Some(*word),
            Some(Token::Symbol("{")) if dialect == Dialect::MySql => Some("CALL"),
            _ => None,
        }
    })
}

fn mentions(sql: &str, word: &str) -> bool {
    sql.as_bytes().windows(word.len()).any(|it| it.eq_ignore_ascii_case(word.as_bytes()))
}
