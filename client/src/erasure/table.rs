//! The SQL of the key table, which the key stores of all languages share.

/// Statements that PostgreSQL, MySQL and SQLite accept. `$1` and `$2` appear in this order, so a driver can replace
/// both with its own placeholder.
#[derive(Debug, Clone, Copy)]
pub struct KeyTable;

impl KeyTable {
    /// Creates the table.
    pub const CREATE: &str = "CREATE TABLE IF NOT EXISTS waltz_keys (name VARCHAR(80) PRIMARY KEY, content VARCHAR(80) NOT NULL)";
    /// Takes the name.
    pub const GET: &str = "SELECT content FROM waltz_keys WHERE name = $1";
    /// Takes the value and the name.
    pub const INSERT: &str = "INSERT INTO waltz_keys (content, name) VALUES ($1, $2)";
    /// Takes the value and the name.
    pub const UPDATE: &str = "UPDATE waltz_keys SET content = $1 WHERE name = $2";
}
