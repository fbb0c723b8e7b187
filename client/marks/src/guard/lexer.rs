//! Splits SQL text into tokens, with each database's default rules for comments and quotes.
//!
//! The guard has to find statements such as `COMMIT` without mistaking a string or a comment for one, and without
//! missing one that hides behind them. That needs only tokens, so there is no parser.

use crate::dialect::Dialect;

/// A token. Comments and white space are skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Token<'a> {
    /// A keyword, an unquoted identifier or a number.
    Word(&'a str),
    /// The contents of a string or a quoted identifier.
    Quoted(&'a str),
    /// Any other character.
    Symbol(&'a str),
}

pub(super) struct Lexer<'a> {
    dialect: Dialect,
    rest: &'a str,
    /// Whether the lexer is inside a comment that MySQL executes, such as `/*! ... */`.
    is_in_executed_comment: bool,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(dialect: Dialect, sql: &'a str) -> Self {
        Self { dialect, rest: sql, is_in_executed_comment: false }
    }

    /// Skips one comment, or one delimiter of an executed comment. Returns whether there was any.
    fn skip_comment(&mut self) -> bool {
        let rest = self.rest;
        let is_mysql = self.dialect == Dialect::MySql;
        // In MySQL, `1--1` is a subtraction.
        let is_line = rest
            .strip_prefix("--")
            .is_some_and(|text| !is_mysql || text.chars().next().is_none_or(|next| next <= ' '));
        let executed = rest.strip_prefix("/*!").or_else(|| rest.strip_prefix("/*M!"));
        self.rest = if is_line || (is_mysql && rest.starts_with('#')) {
            let ends_line = |c| c == '\n' || (c == '\r' && self.dialect == Dialect::Postgres);
            rest.find(ends_line).map_or("", |end| &rest[end..])
        } else if let Some(code) = executed.filter(|_| is_mysql) {
            self.is_in_executed_comment = true;
            code.trim_start_matches(|c: char| c.is_ascii_digit())
        } else if let Some(text) = rest.strip_prefix("/*") {
            after_block_comment(text, self.dialect == Dialect::Postgres)
        } else if let Some(after) = rest.strip_prefix("*/").filter(|_| self.is_in_executed_comment)
        {
            self.is_in_executed_comment = false;
            after
        } else {
            return false;
        };
        true
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    /// Takes a quoted text whose opening delimiter has `opening` bytes.
    fn quoted(&mut self, opening: usize, closing: u8, has_escapes: bool) -> Token<'a> {
        self.take(opening);
        let bytes = self.rest.as_bytes();
        let mut end = 0;
        while let Some(&byte) = bytes.get(end) {
            let is_doubled = closing != b']' && bytes.get(end + 1) == Some(&closing);
            end += match byte {
                b'\\' if has_escapes => 2,
                _ if byte != closing => 1,
                _ if is_doubled => 2,
                _ => break,
            };
        }
        let text = self.take(end.min(bytes.len()));
        self.take(self.rest.len().min(1));
        Token::Quoted(text)
    }

    /// Takes PostgreSQL's `$tag$ ... $tag$`, if that is what follows.
    fn dollar_quoted(&mut self) -> Option<Token<'a>> {
        let length = self.rest[1..].find(|c| c == '$' || !is_in_word(c))?;
        let after = &self.rest[1..];
        if after.starts_with(|c: char| c.is_ascii_digit()) || !after[length..].starts_with('$') {
            return None;
        }
        let tag = self.take(length + 2);
        let text;
        (text, self.rest) = self.rest.split_once(tag).unwrap_or((self.rest, ""));
        Some(Token::Quoted(text))
    }
}

impl<'a> Iterator for Lexer<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        loop {
            self.rest = self.rest.trim_start_matches(|c: char| c <= ' ' || c == '\u{feff}');
            if !self.skip_comment() {
                break;
            }
        }
        let dialect = self.dialect;
        let first = self.rest.chars().next()?;
        let is_postgres = dialect == Dialect::Postgres;
        Some(match first {
            '\'' | '"' => self.quoted(1, first as u8, dialect == Dialect::MySql),
            '`' if !is_postgres => self.quoted(1, b'`', false),
            '[' if dialect == Dialect::Sqlite => self.quoted(1, b']', false),
            'E' | 'e' if is_postgres && self.rest[1..].starts_with('\'') => {
                self.quoted(2, b'\'', true)
            }
            '$' if is_postgres => {
                self.dollar_quoted().unwrap_or_else(|| Token::Symbol(self.take(1)))
            }
            _ if is_in_word(first) => {
                let length = self.rest.find(|c| !is_in_word(c)).unwrap_or(self.rest.len());
                Token::Word(self.take(length))
            }
            _ => Token::Symbol(self.take(1)),
        })
    }
}

fn is_in_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || c == '$' || !c.is_ascii()
}

/// Returns what follows a block comment whose `/*` has been read.
fn after_block_comment(text: &str, nests: bool) -> &str {
    let bytes = text.as_bytes();
    let mut at = 0;
    let mut depth = 1_usize;
    while let Some(pair) = bytes.get(at..at + 2) {
        match pair {
            b"*/" if depth == 1 => return &text[at + 2..],
            b"*/" => (at, depth) = (at + 2, depth - 1),
            b"/*" if nests => (at, depth) = (at + 2, depth + 1),
            _ => at += 1,
        }
    }
    ""
}
