//! Generates the commented configuration file that `waltz config example` prints.

use super::key::{Initial, Key};
use super::{SECTIONS, layers, memory};

/// A file with every key, what it means, and its default; keys without one are comments with an
/// example. A node that is given this file runs as one that is given none.
pub fn example() -> String {
    let mut text = String::from(
        "# Configuration of a Waltz node. Every key is listed with its default; keys without a default\n\
         # are commented out and show an example. A variable such as WALTZ_NODE__LISTEN overrides this\n\
         # file, and a flag such as --listen overrides both. Times are numbers with units: 500ms, 10s,\n\
         # 1h30m or 7d.\n",
    );
    for section in SECTIONS {
        text += "\n";
        text += &comment(section.about);
        text += &format!("[{}]\n", section.name);
        for key in section.keys {
            text += &entry(key);
        }
    }
    text
}

fn entry(key: &Key) -> String {
    let line = match key.initial {
        // A value in the file would count as explicit, and would not follow the limit.
        Initial::Value(text) if memory::follows_limit(key) => format!(
            "# The default is lower under a low memory limit.\n# {} = {}\n",
            key.name,
            layers::literal(text)
        ),
        Initial::Value(text) => format!("{} = {}\n", key.name, layers::literal(text)),
        Initial::Unset(text) => format!("# {} = {}\n", key.name, layers::literal(text)),
    };
    format!("\n{}{line}", comment(key.about))
}

fn comment(lines: &[&str]) -> String {
    lines.iter().map(|line| format!("#{line}\n")).collect()
}
