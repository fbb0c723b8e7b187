//! The SQL of the key table, which the key stores of all languages share.

/// Statements that PostgreSQL, MySQL and SQLite accept. `$1` and `$2` appear in this order, so a driver can replace
/// both with its own placeholder. Statements for other databases than PostgreSQL may have `?` instead.
///
/// Keys are always parameters, because databases write the text of statements to their logs.
#[derive(Debug, Clone, Copy)]
pub struct KeyTable;

impl KeyTable {
    /// Creates the table.
    pub const CREATE: &str = "CREATE TABLE IF NOT EXISTS waltz_keys (name VARCHAR(80) PRIMARY KEY, content VARCHAR(80) NOT NULL)";
    /// Takes the value and the name.
    pub const INSERT: &str = "INSERT INTO waltz_keys (content, name) VALUES ($1, $2)";
    /// Takes the value and the name.
    pub const UPDATE: &str = "UPDATE waltz_keys SET content = $1 WHERE name = $2";

    /// Returns a query for the name and the value of one or more entries, and its parameters.
    pub fn get_entries(is_postgres: bool, names: &[String]) -> (String, Vec<String>) {
        if is_postgres {
            // The `LIMIT` forces a lookup for each name. A plain join may scan a table whose statistics are outdated,
            // as they are during an import.
            let sql = "SELECT entry.name, entry.content FROM unnest(CAST(CAST($1 AS text) AS text[])) AS wanted (name), \
                       LATERAL (SELECT name, content FROM waltz_keys WHERE name = wanted.name LIMIT 1) AS entry";
            return (sql.to_owned(), vec![array(names.iter())]);
        }
        let list = vec!["?"; names.len()].join(", ");
        (format!("SELECT name, content FROM waltz_keys WHERE name IN ({list})"), names.to_vec())
    }

    /// Returns a statement that inserts one or more entries, and its parameters. If a name exists, PostgreSQL skips
    /// that entry, and other databases fail.
    pub fn insert_entries(
        is_postgres: bool,
        entries: &[(String, String)],
    ) -> (String, Vec<String>) {
        if is_postgres {
            let sql = "INSERT INTO waltz_keys (name, content) SELECT * FROM \
                       unnest(CAST(CAST($1 AS text) AS text[]), CAST(CAST($2 AS text) AS text[])) ON CONFLICT DO NOTHING";
            let names = array(entries.iter().map(|(name, _)| name));
            return (sql.to_owned(), vec![names, array(entries.iter().map(|(_, value)| value))]);
        }
        let rows = vec!["(?, ?)"; entries.len()].join(", ");
        let parameters = entries.iter().flat_map(|(name, value)| [name.clone(), value.clone()]);
        (format!("INSERT INTO waltz_keys (name, content) VALUES {rows}"), parameters.collect())
    }
}

/// The text of a PostgreSQL array. Every driver can bind a text, and it is much faster than a parameter for each item.
fn array<'a>(items: impl Iterator<Item = &'a String>) -> String {
    let mut text = String::from("{");
    for (index, item) in items.enumerate() {
        text.push_str(if index == 0 { "\"" } else { ",\"" });
        match item.contains('"') || item.contains('\\') {
            true => text.push_str(&item.replace('\\', "\\\\").replace('"', "\\\"")),
            false => text.push_str(item),
        }
        text.push('"');
    }
    text + "}"
}
