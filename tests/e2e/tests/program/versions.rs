//! Tests that the program, all packages and the docs name the same version.

use std::path::Path;

use crate::support::{stdout, waltz};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Files, each with the text that precedes a version of Waltz in it. The Python package takes its version from Cargo.
const MENTIONS: [(&str, &str); 13] = [
    ("bindings/Cargo.toml", "\nversion = \""),
    ("tests/fuzz/Cargo.toml", "\nversion = \""),
    ("bindings/java/pom.xml", "\n  <version>"),
    ("bindings/spring/pom.xml", "\n  <version>"),
    ("bindings/conformance/consumers/java/pom.xml", "\n  <version>"),
    ("tests/kafka/java/pom.xml", "\n  <version>"),
    ("tests/peers/kafka/pom.xml", "\n  <version>"),
    ("examples/shop/pom.xml", "\n  <version>"),
    ("examples/shop/pom.xml", "waltz-spring-boot-starter</artifactId><version>"),
    ("server/src/http/openapi.json", "\n    \"version\": \""),
    ("docs/languages.md", "waltz:waltz-client:"),
    ("docs/languages.md", "target/waltz-client-"),
    ("docs/spring.md", "waltz:waltz-spring-boot-starter:"),
];

fn read(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file);
    std::fs::read_to_string(path).expect(file)
}

/// Returns the version number that follows each occurrence of `prefix`.
fn versions_after<'a>(text: &'a str, prefix: &str) -> Vec<&'a str> {
    let is_other = |letter: char| !letter.is_ascii_digit() && letter != '.';
    let numbers = text.split(prefix).skip(1).filter_map(|rest| rest.split(is_other).next());
    numbers.map(|number| number.trim_end_matches('.')).collect()
}

#[test]
fn the_program_packages_and_docs_have_one_version() {
    assert_eq!(stdout(&waltz(["--version"])), format!("waltz {VERSION}\n"));
    for (file, prefix) in MENTIONS {
        let text = read(file);
        let mut versions = versions_after(&text, prefix);
        versions.dedup();
        assert_eq!(versions, [VERSION], "{file}, after {prefix:?}");
    }
    for file in ["Cargo.lock", "bindings/Cargo.lock", "tests/fuzz/Cargo.lock"] {
        let text = read(file);
        // Only the packages of this repository have no source.
        for package in text.split("[[package]]").skip(1).filter(|one| !one.contains("\nsource = "))
        {
            assert_eq!(versions_after(package, "\nversion = \""), [VERSION], "{file}: {package}");
        }
    }
    assert_eq!(versions_after(&read("CHANGELOG.md"), "\n## ")[0], VERSION, "CHANGELOG.md");
}
