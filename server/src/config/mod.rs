//! A node's configuration: a TOML file, overridden by environment variables, overridden by flags.
//!
//! ```text
//!  defaults ──▶ FILE ──▶ WALTZ_SECTION__KEY ──▶ --flag ──▶ Settings
//!  (sections)   (file)         (layers)         (flags)
//! ```
//!
//! Every key is declared once, in `sections.rs`, with its type, description, unit, default and flag. The file's schema,
//! the variables, the flags and their help, `waltz config example` and `docs/configuration.md` are generated from it.
//! After adding a key, regenerate the page (`cargo test -p waltz-server --lib config::document::rewrite -- --ignored`).
//!
//! An unknown key, section or variable is refused with a suggestion, and all problems are reported together.

#[cfg(test)]
mod document;
mod example;
mod file;
mod flags;
mod key;
mod layers;
mod memory;
mod memory_limit;
mod nearest;
mod sections;
#[cfg(test)]
mod tests;
mod values;

use std::path::Path;

pub use example::example;
pub use flags::Flags;
pub use key::{Flag, Initial, Key, Section};
use layers::Layer;
pub use memory_limit::MemoryLimit;
pub use sections::{
    AccessSettings, ArchiveSettings, ClusterSettings, CoordinatorLoginSettings,
    CoordinatorTlsSettings, HealthSettings, HttpSettings, LimitSettings, LogSettings, NodeSettings,
    RecorderSettings, RetentionSettings, SECTIONS, Settings, StorageSettings, TlsSettings,
};
use serde::Deserialize;
pub use values::{
    Address, ArchiveUrl, Bytes, Keep, Listen, LocalityName, LogFilter, LogFormat, Names, Period,
    RecordBytes, Role, Roles, TlsClients, UnknownsRole,
};
pub use waltz_admin::node::config_problem::{Problem, Problems};
use waltz_core::text::secret::redact;

/// A node's settings, and where each of them was set.
#[derive(Debug, Clone)]
pub struct Loaded {
    /// The settings.
    pub settings: Settings,
    layered: config::Config,
    /// What [`Self::fit_memory`] has changed.
    lowered: Option<memory::Lowered>,
}

/// A key's effective value and its source.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Effective {
    /// The key, as `section.key`.
    pub key: String,
    /// Its value as TOML has it, if there is one. Credentials in it are masked.
    pub value: Option<String>,
    /// Where it was set: `FILE:LINE`, a variable, a flag, `default`, or `default for a memory limit of …`.
    pub origin: String,
}

impl Loaded {
    /// Every key with its value and where that was set, in the order of [`SECTIONS`].
    pub fn effective(&self) -> Vec<Effective> {
        let effective = |key: &Key| {
            if let Some((value, origin)) = self.lowered.as_ref().and_then(|all| all.effective(key))
            {
                return Effective { key: key.path(), value: Some(value), origin };
            }
            let value = layers::at(&self.layered.cache, key);
            let origin = value.and_then(config::Value::origin).unwrap_or("default").to_owned();
            let value = value.map(|value| match &value.kind {
                config::ValueKind::String(text) if key.may_hold_secret() => {
                    layers::literal(&redact(text))
                }
                kind => layers::text(kind),
            });
            Effective { key: key.path(), value, origin }
        };
        keys().map(effective).collect()
    }

    /// Whether a file, a variable or a flag has set this key.
    pub(crate) fn is_set(&self, path: &str) -> bool {
        self.effective().iter().any(|one| one.key == path && !one.origin.starts_with("default"))
    }
}

/// All keys, section by section.
pub fn keys() -> impl Iterator<Item = &'static Key> {
    SECTIONS.iter().flat_map(|section| section.keys)
}

/// This process' environment. What is no text there is not lost, but no value either.
pub fn environment() -> impl Iterator<Item = (String, String)> {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().map(move |(name, value)| (text(name), text(value)))
}

/// Reads a node's settings: the defaults, then the file, then the variables, then the flags.
///
/// # Errors
/// Everything that is wrong in any of them.
pub fn load(
    file: Option<&Path>,
    environment: impl Iterator<Item = (String, String)>,
    flags: &Flags,
) -> Result<Loaded, Problems> {
    let mut problems = Vec::new();
    let mut layered = vec![layers::defaults()];
    let text = file.map(|path| file::read(path, &mut problems));
    if let Some((path, text)) = file.zip(text.as_ref()) {
        layered.push(file::parse(&path.display().to_string(), text, &mut problems));
    }
    layered.push(layers::environment(environment, &mut problems));
    layered.push(flags.layer());
    build(layered, problems)
}

/// Puts layers over each other, the last one on top.
fn build(layers: Vec<Layer>, mut problems: Vec<Problem>) -> Result<Loaded, Problems> {
    problems.extend(layers.iter().flat_map(Layer::problems));
    let layered = layers
        .into_iter()
        .fold(config::Config::builder(), |builder, layer| builder.add_source(layer));
    let layered = layered.build().expect("layers hold values that were read already");
    if problems.is_empty() {
        match Settings::deserialize(layered.clone()) {
            Ok(settings) => {
                return Ok(Loaded { settings, layered, lowered: None });
            }
            Err(error) => problems.push(Problem::new("the configuration", error)),
        }
    }
    Err(Problems(problems))
}
