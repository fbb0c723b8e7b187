//! Checks that no product crate has an import cycle between its top-level modules, that the files of entities have none
//! either, and that the client's modules keep to their layers. Cargo does that between crates.

#![expect(clippy::disallowed_methods, reason = "this test reads the sources")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// For each module in a folder, the other modules in that folder that it names.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// The names of the folders that contain no product code, at any depth.
const NOT_PRODUCT: [&str; 5] = ["examples", "runtime-sim", "sim-tests", "target", "tests"];

/// The layers of `client/src`, from the bottom up. ARCHITECTURE.md has the same as a diagram.
const CLIENT_LAYERS: [&[&str]; 8] = [
    &["values"],
    &["connection"],
    &["reading"],
    &["writing"],
    &["entities", "erasure", "rebuild"],
    &["workers"],
    &["import", "schedules"],
    &["blocking", "legacy", "operator", "testing"],
];

#[test]
fn top_level_modules_form_no_cycle() {
    let sources = product_libraries_in(&repository());
    for deep in ["bindings/java/native/src", "core/workers/src", "server/tools/bank/src"] {
        assert!(sources.contains(&repository().join(deep)), "{deep} is not among {sources:?}");
    }
    for folder in sources {
        assert_eq!(
            in_cycles(imports_in(&folder)),
            Imports::new(),
            "modules of {folder:?} import each other"
        );
    }
}

#[test]
fn the_files_of_entities_form_no_cycle() {
    let mut folders =
        Vec::from(["client/src/entities", "core/entities/src"].map(|it| repository().join(it)));
    while let Some(folder) = folders.pop() {
        let imports = imports_in(&folder);
        assert!(imports.len() > 1, "the files of {folder:?} were not found");
        assert_eq!(in_cycles(imports), Imports::new(), "files of {folder:?} import each other");
        folders.extend(entries(&folder).into_iter().filter(|it| it.join("mod.rs").is_file()));
    }
}

#[test]
fn the_modules_of_the_client_import_only_from_lower_layers() {
    let imports = imports_in(&repository().join("client/src"));
    assert!(imports["workers"].contains("connection"), "imports were not found: {imports:?}");
    let layer = |module: &str| CLIENT_LAYERS.iter().position(|layer| layer.contains(&module));
    for (module, used) in &imports {
        assert!(layer(module).is_some(), "add `{module}` to a layer");
        for other in used {
            assert!(layer(other) < layer(module), "`{module}` imports `{other}`");
        }
    }
}

#[test]
fn imports_are_found_in_every_form() {
    let code =
        "use crate::{a::X, b::{self, Y}}; use super::super::c; use super::local; // crate::no
                fn f() -> crate::d::Z { super::super::e() }";
    assert_eq!(names_below("crate::", code, 2), ["a", "b", "c", "d", "e"]);
    let code = "use crate::folder::{a, b::X}; use super::c; use crate::no; use super::super::no;";
    assert_eq!(names_below("crate::folder::", code, 1), ["a", "b", "c"]);
}

#[test]
fn a_cycle_is_reported_without_the_modules_around_it() {
    let imports = |pairs: &[(&str, &str)]| -> Imports {
        pairs.iter().map(|(from, to)| (from.to_string(), [to.to_string()].into())).collect()
    };
    let cycle = [("b", "c"), ("c", "b")];
    assert_eq!(in_cycles(imports(&[("a", "b"), cycle[0], cycle[1], ("d", "e")])), imports(&cycle));
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns the `src` folder of each library in `folder`, however deep it lies.
fn product_libraries_in(folder: &Path) -> Vec<PathBuf> {
    let mut sources = Vec::new();
    for path in entries(folder) {
        let name = path.file_name().unwrap().to_str().unwrap();
        if !path.is_dir() || name.starts_with('.') || NOT_PRODUCT.contains(&name) {
            continue;
        }
        if name != "src" {
            sources.extend(product_libraries_in(&path));
        } else if path.join("lib.rs").exists() {
            sources.push(path);
        }
    }
    sources
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
}

fn read(file: &Path) -> String {
    String::from_utf8(fs::read(file).unwrap()).unwrap()
}

/// Removes modules that import none of the remaining ones, or that none imports, until only cycles are left.
fn in_cycles(mut imports: Imports) -> Imports {
    loop {
        let before = imports.clone();
        imports.retain(|module, used| {
            used.retain(|other| before.contains_key(other));
            !used.is_empty() && before.values().any(|used| used.contains(module))
        });
        if imports == before {
            return imports;
        }
    }
}

/// Returns the imports between the modules in a crate's `src`, or in a folder below it.
fn imports_in(source: &Path) -> Imports {
    let folders = source.iter().rev().map(|it| it.to_str().unwrap()).take_while(|it| *it != "src");
    let root = folders.fold(String::new(), |path, folder| format!("{folder}::{path}"));
    let root_file = source.join(if root.is_empty() { "lib.rs" } else { "mod.rs" });
    let root = format!("crate::{root}");
    // A name that the root imports or re-exports counts as an import of its module.
    let mut modules = BTreeMap::new();
    for statement in without_comments(&read(&root_file)).split("use ").skip(1) {
        let path = statement.split(';').next().unwrap().trim_start_matches(&root);
        let names: Vec<_> = path.split(|char| !is_in_name(char)).collect();
        let is_module = |name: &str| {
            source.join(name).join("mod.rs").is_file()
                || source.join(name).with_extension("rs").is_file()
        };
        let items = names[1..]
            .iter()
            .filter(|name| is_module(names[0]) && !name.is_empty() && !is_module(name));
        modules.extend(items.map(|name| (name.to_string(), names[0].to_owned())));
    }
    let mut imports = Imports::new();
    let mut pending = entries(source);
    while let Some(path) = pending.pop() {
        let name = path.file_stem().unwrap().to_str().unwrap();
        if name.ends_with("tests") || path == root_file {
            continue;
        }
        if path.is_dir() {
            pending.extend(entries(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let within = path.strip_prefix(source).unwrap().with_extension("");
            let module = within.iter().next().unwrap().to_str().unwrap();
            let depth = within.iter().count() - usize::from(name == "mod");
            let code = read(&path);
            let code = code.split("#[cfg(test)]\nmod tests {").next().unwrap();
            let used = names_below(&root, code, depth).into_iter();
            let used = used.map(|name| modules.get(&name).cloned().unwrap_or(name));
            imports.entry(module.to_owned()).or_default().extend(used.filter(|to| to != module));
        }
    }
    imports
}

/// Returns the name that follows `root`, such as `crate::`, in each path of a module that is `depth` levels below `root`.
fn names_below(root: &str, code: &str, depth: usize) -> Vec<String> {
    let code = without_comments(code);
    let upwards = "super::".repeat(depth);
    let code = code.replace(&format!("{upwards}super::"), "").replace(&upwards, root);
    let mut names = Vec::new();
    let first_name =
        |path: &str| path.trim_start().chars().take_while(|char| is_in_name(*char)).collect();
    for path in code.split(root).skip(1) {
        if !path.starts_with('{') {
            names.push(first_name(path));
            continue;
        }
        let mut level = 0;
        for (at, char) in path.char_indices() {
            level += i32::from(char == '{') - i32::from(char == '}');
            match (level, char) {
                (0, _) => break,
                (1, '{' | ',') => names.push(first_name(&path[at + 1..])),
                _ => {}
            }
        }
    }
    names
}

fn without_comments(code: &str) -> String {
    code.lines().map(|line| line.split("//").next().unwrap()).collect()
}

fn is_in_name(char: char) -> bool {
    char.is_alphanumeric() || char == '_'
}
