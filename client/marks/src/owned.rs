//! `OwnedTables`, the application's declaration of the tables that belong to the log.

use std::sync::Arc;

/// The tables that only `apply` may write, so that a rebuild gives the same rows. The default declares nothing.
///
/// Comparisons and the checks read only these tables, and a [`WriteGuard`](crate::WriteGuard) refuses other writes to them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OwnedTables {
    names: Arc<[String]>,
    /// Lower-case names that the database has shown to mean other tables.
    lookalikes: Vec<String>,
}

impl OwnedTables {
    /// Takes names such as `orders` or `sales.orders`, without quotes and in any case.
    pub fn new(names: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let mut names =
            Vec::from_iter(names.into_iter().map(|name| name.as_ref().trim().to_owned()));
        names.retain(|name| !name.is_empty());
        names.sort();
        names.dedup();
        Self { names: names.into(), lookalikes: Vec::new() }
    }

    /// Whether the application has named any table.
    pub fn is_declared(&self) -> bool {
        !self.names.is_empty()
    }

    /// Whether this name can mean a declared table. Schemas count only if both names have one.
    pub fn contains(&self, name: &str) -> bool {
        let name = name.to_lowercase();
        let (schema, table) = split(&name);
        !self.lookalikes.contains(&name)
            && self.names.iter().any(|declared| {
                let declared = declared.to_lowercase();
                let (declared_schema, declared_table) = split(&declared);
                declared_table == table && declared_schema.zip(schema).is_none_or(|(a, b)| a == b)
            })
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    /// The names in lower case, without their schemas.
    pub(crate) fn bare_names(&self) -> impl Iterator<Item = String> {
        self.names.iter().map(|name| split(name).1.to_lowercase())
    }

    /// Whether the declaration has exactly this lower-case name.
    pub(crate) fn has_spelling(&self, name: &str) -> bool {
        self.names.iter().any(|declared| declared.to_lowercase() == name)
    }

    /// Has [`Self::contains`] deny a lower-case name.
    pub(crate) fn exclude(&mut self, lookalike: String) {
        self.lookalikes.push(lookalike);
    }

    /// The lower-case schema of each declaration of a lower-case table name.
    pub(crate) fn schemas_of(&self, table: &str) -> Vec<Option<String>> {
        let schema = |declared: &String| {
            let declared = declared.to_lowercase();
            let (schema, name) = split(&declared);
            (name == table).then(|| schema.map(str::to_owned))
        };
        self.names.iter().filter_map(schema).collect()
    }
}

fn split(name: &str) -> (Option<&str>, &str) {
    name.rsplit_once('.').map_or((None, name), |(schema, table)| (Some(schema), table))
}
