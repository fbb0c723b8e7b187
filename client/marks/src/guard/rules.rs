//! Decides which statements could end a database transaction.
//!
//! For the known databases, a statement has to begin with a word from a list. MySQL commits
//! implicitly before many statements, and a list of the safe ones stays right when it gets more.

use super::lexer::Token;
use crate::dialect::Dialect;
use crate::statement::SAVEPOINT;

/// What a statement does to the transaction. Savepoint names are in lower case.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Harmless,
    /// It calls a stored procedure of MySQL, which may commit or roll back.
    Call,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
    /// It names the savepoint of the state machine.
    ReservedSavepoint(String),
    Refused,
}

/// The code in `CALL` and `DO` can't end a transaction that was begun outside of it, and only
/// queries can be prepared for `EXECUTE`.
const POSTGRES: &[&str] = &[
    "SELECT",
    "INSERT",
    "UPDATE",
    "DELETE",
    "MERGE",
    "WITH",
    "VALUES",
    "TABLE",
    "COPY",
    "LOCK",
    "NOTIFY",
    "LISTEN",
    "UNLISTEN",
    "CALL",
    "DO",
    "CREATE",
    "ALTER",
    "DROP",
    "TRUNCATE",
    "COMMENT",
    "GRANT",
    "REVOKE",
    "REASSIGN",
    "SECURITY",
    "IMPORT",
    "REFRESH",
    "REINDEX",
    "CLUSTER",
    "LOAD",
    "ANALYZE",
    "ANALYSE",
    "CHECKPOINT",
    "EXPLAIN",
    "SHOW",
    "SET",
    "RESET",
    "DISCARD",
    "DECLARE",
    "FETCH",
    "MOVE",
    "CLOSE",
    "PREPARE",
    "EXECUTE",
    "DEALLOCATE",
];

/// `CALL` and `EXECUTE` are missing, because the code that they run may commit.
const MYSQL: &[&str] = &[
    "SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH", "VALUES", "TABLE", "DO", "SET",
    "SHOW", "EXPLAIN", "DESCRIBE", "DESC", "CHECKSUM", "HANDLER", "USE", "GET", "SIGNAL",
];

const SQLITE: &[&str] = &[
    "SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH", "VALUES", "CREATE", "ALTER", "DROP",
    "ANALYZE", "REINDEX", "EXPLAIN", "PRAGMA", "ATTACH", "DETACH",
];

/// The words that are refused in other databases. There, `BEGIN` and `END` may enclose a block.
const TRANSACTION_CONTROL: &[&str] = &["COMMIT", "ABORT", "START"];

impl Dialect {
    /// The words that the application's statements may begin with, apart from those for savepoints.
    pub fn allowed_statements(self) -> &'static [&'static str] {
        match self {
            Self::Postgres => POSTGRES,
            Self::MySql => MYSQL,
            Self::Sqlite => SQLITE,
            Self::Other => &[],
        }
    }
}

/// Returns the first word and the verdict of each statement in the text.
pub(super) fn judge<'a>(dialect: Dialect, tokens: &[Token<'a>]) -> Vec<(&'a str, Verdict)> {
    let mut verdicts = Vec::new();
    let mut is_in_body = false;
    for mut tokens in tokens.split(|token| *token == Token::Symbol(";")) {
        while let [Token::Symbol("("), rest @ ..] = tokens {
            tokens = rest;
        }
        let Some(&(Token::Word(word) | Token::Quoted(word) | Token::Symbol(word))) = tokens.first()
        else {
            continue;
        };
        if is_in_body {
            // The body is only stored, and its END is not a commit.
            is_in_body = !starts_with(tokens, &["END"]);
        } else if dialect == Dialect::Other && verdicts.is_empty() && starts_with(tokens, &["END"])
        {
            verdicts.push((word, Verdict::Refused));
        } else {
            is_in_body = opens_body(dialect, tokens);
            verdicts.push((word, verdict(dialect, tokens)));
        }
    }
    verdicts
}

/// Whether the statement defines a trigger or function whose body has further semicolons.
fn opens_body(dialect: Dialect, tokens: &[Token<'_>]) -> bool {
    match dialect {
        Dialect::Sqlite => {
            starts_with(tokens, &["CREATE", "TRIGGER"])
                || starts_with(tokens, &["CREATE", "TEMP|TEMPORARY", "TRIGGER"])
        }
        Dialect::Postgres if starts_with(tokens, &["CREATE"]) => {
            let body =
                (0..tokens.len()).find(|at| starts_with(&tokens[*at..], &["BEGIN", "ATOMIC"]));
            body.is_some_and(|at| !starts_with(&tokens[at + 2..], &["END"]))
        }
        _ => false,
    }
}

fn verdict(dialect: Dialect, tokens: &[Token<'_>]) -> Verdict {
    let is = |words: &[&str]| starts_with(tokens, words);
    let is_any = |words: &[&str]| words.iter().any(|word| is(&[word]));
    if is(&["SAVEPOINT|RELEASE|ROLLBACK"]) {
        return of_savepoint(tokens);
    }
    // JDBC's escape for stored procedures and functions. Unlike `CALL`, it has always passed on MySQL.
    if tokens[0] == Token::Symbol("{") {
        return if dialect == Dialect::MySql { Verdict::Call } else { Verdict::Harmless };
    }
    let is_harmless = match dialect {
        _ if is(&["SET|PREPARE", "TRANSACTION"]) => false,
        // This would remove the settings that identify the transaction.
        Dialect::Postgres if is(&["RESET", "ALL"]) => false,
        Dialect::MySql if is(&["SET"]) => is_harmless_mysql_set(tokens),
        Dialect::MySql if is(&["CREATE|DROP", "TEMPORARY", "TABLE"]) => true,
        Dialect::MySql if is(&["LOAD", "DATA|XML"]) => true,
        Dialect::MySql if is(&["ANALYZE", "SELECT|UPDATE|DELETE|FORMAT"]) => true,
        Dialect::Other => !is_any(TRANSACTION_CONTROL) && !is(&["BEGIN", "TRANSACTION|TRAN|WORK"]),
        _ => is_any(dialect.allowed_statements()),
    };
    if is_harmless { Verdict::Harmless } else { Verdict::Refused }
}

fn of_savepoint(tokens: &[Token<'_>]) -> Verdict {
    let is = |words: &[&str]| starts_with(tokens, words);
    let name = match tokens {
        [_, .., Token::Word(name) | Token::Quoted(name)] => name.to_lowercase(),
        _ => return Verdict::Refused,
    };
    if name == SAVEPOINT {
        Verdict::ReservedSavepoint(name)
    } else if is(&["SAVEPOINT"]) {
        Verdict::Savepoint(name)
    } else if is(&["RELEASE"]) {
        Verdict::Release(name)
    } else if is(&["ROLLBACK", "TO"]) || is(&["ROLLBACK", "WORK|TRANSACTION", "TO"]) {
        Verdict::RollbackTo(name)
    } else {
        Verdict::Refused
    }
}

/// `SET` commits when it turns autocommit on or changes an account, and MariaDB's
/// `SET STATEMENT ... FOR` runs another statement.
fn is_harmless_mysql_set(tokens: &[Token<'_>]) -> bool {
    if starts_with(tokens, &["SET", "PASSWORD|DEFAULT"]) {
        return false;
    }
    let assigns_autocommit = |at: usize| {
        let is_user_variable = tokens[at - 1] == Token::Symbol("@")
            && (at < 2 || tokens[at - 2] != Token::Symbol("@"));
        matches!(tokens[at], Token::Word(name) | Token::Quoted(name) if name.eq_ignore_ascii_case("autocommit"))
            && matches!(tokens.get(at + 1), Some(Token::Symbol("=" | ":")))
            && !is_user_variable
    };
    if !starts_with(tokens, &["SET", "STATEMENT"]) {
        return !(1..tokens.len()).any(assigns_autocommit);
    }
    let Some(at) = (0..tokens.len()).find(|at| starts_with(&tokens[*at..], &["FOR"])) else {
        return false;
    };
    let inner = &tokens[at + 1..];
    !(1..at).any(assigns_autocommit)
        && !inner.is_empty()
        && !starts_with(inner, &["SET"])
        && verdict(Dialect::MySql, inner) == Verdict::Harmless
}

/// Whether the tokens begin with these keywords. `A|B` stands for either word.
pub(super) fn starts_with(tokens: &[Token<'_>], words: &[&str]) -> bool {
    tokens.len() >= words.len()
        && tokens.iter().zip(words).all(|(token, words)| {
            matches!(token, Token::Word(it) if words.split('|').any(|word| it.eq_ignore_ascii_case(word)))
        })
}
