//! `GeneratedColumns`, the application's list of the generated values that may differ in a rebuild.

use std::sync::Arc;

/// Columns such as `audit.id`, and sequences, in lower case.
#[derive(Debug, Clone, Default)]
pub(crate) struct GeneratedColumns(Arc<[String]>);

impl GeneratedColumns {
    pub(crate) fn new(names: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        Self(names.into_iter().map(|name| name.as_ref().trim().to_lowercase()).collect())
    }

    /// Either name may leave out its schema.
    pub(crate) fn contains(&self, name: &str) -> bool {
        let name = name.to_lowercase();
        let ends_with =
            |long: &str, short: &str| long.strip_suffix(short).is_some_and(|it| it.ends_with('.'));
        self.0.iter().any(|listed| {
            *listed == name
                || ends_with(listed, &name)
                || listed.contains('.') && ends_with(&name, listed)
        })
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.0
    }
}
