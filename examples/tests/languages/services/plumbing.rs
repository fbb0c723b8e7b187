//! Counts the lines that connect each service to Waltz.
//!
//! A line counts if it follows the comment `Plumbing` in its file, if it uses a name of Waltz, if it configures the
//! client, or if it is part of an annotation or decorator that declares a worker. The functions `apply` and `decide`
//! and the declared handlers are the service's business rules, and do not count. Nor do imports, comments and lone
//! brackets.

use std::fs;

use crate::root;

const MAX_LINES: usize = 15;
/// The wallet manages its client, workers and vault itself.
const MAX_WALLET_LINES: usize = 39;

/// The plumbing of all files in a folder of `examples`, and in the `other_files`.
fn plumbing(folder: &str, other_files: &[&str]) -> Vec<String> {
    let examples = root().join("examples");
    let entries = fs::read_dir(examples.join(folder)).expect(folder);
    let mut files: Vec<_> = entries.map(|entry| entry.expect(folder).path()).collect();
    files.retain(|file| file.extension().is_some_and(|it| it == "py" || it == "java"));
    files.extend(other_files.iter().map(|file| examples.join(file)));
    files.iter().flat_map(|file| plumbing_of(&fs::read_to_string(file).expect(folder))).collect()
}

fn plumbing_of(source: &str) -> Vec<String> {
    let imports_of_waltz = source.lines().filter(|line| is_import(line) && line.contains(" waltz"));
    let mut names: Vec<_> = imports_of_waltz.filter_map(|line| words(line).last()).collect();
    names.extend(["waltz", "client", "database", "lifespan", "vault"]);

    let mut counted = Vec::new();
    let mut in_plumbing = false;
    // The indentation of the enclosing business rule, YAML section `waltz`, and declaration of a worker.
    let mut rule = None;
    let mut section = None;
    let mut declaration = None;
    for line in source.lines().filter(|line| !line.trim().is_empty()) {
        let code = line.trim();
        let indentation = line.len() - line.trim_start().len();
        rule = rule.filter(|outer| indentation > *outer);
        section = section.filter(|outer| indentation > *outer);
        in_plumbing |= code == "# Plumbing" || code == "// Plumbing";
        let rules = ["def apply(", "def decide", "void apply(", "Long decide("];
        let is_handler = declaration == Some(indentation) && !code.starts_with(['@', ')']);
        if is_handler || rules.iter().any(|signature| code.contains(signature)) {
            rule = Some(indentation);
            declaration = None;
        } else if code.starts_with("@WaltzWorker(") || code.starts_with("@waltz.django.worker(") {
            declaration = Some(indentation);
        } else if code == "waltz:" {
            section = Some(indentation);
        }
        let is_comment = ["#", "//", "/*", "*", "\"\"\""].iter().any(|it| code.starts_with(it));
        let is_code = !is_comment && !is_import(code) && words(code).next().is_some();
        let uses_waltz = rule.is_none() && words(code).any(|word| names.contains(&word));
        if is_code && (in_plumbing || section.is_some() || declaration.is_some() || uses_waltz) {
            counted.push(code.to_owned());
        }
    }
    counted
}

fn is_import(line: &str) -> bool {
    line.starts_with("import ") || line.starts_with("from ")
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|it: char| !it.is_alphanumeric() && it != '_').filter(|word| !word.is_empty())
}

#[test]
fn the_wallet_has_little_plumbing() {
    let lines = plumbing("wallet", &[]);
    assert!((1..=MAX_WALLET_LINES).contains(&lines.len()), "{} lines: {lines:#?}", lines.len());
}

#[test]
fn the_shop_has_little_plumbing() {
    let lines = plumbing("shop/src/main/java/shop", &["shop/src/main/resources/application.yml"]);
    assert!((1..=MAX_LINES).contains(&lines.len()), "{} lines: {lines:#?}", lines.len());
}

#[test]
fn the_billing_service_has_little_plumbing() {
    let lines = plumbing("billing/billing", &["billing/manage.py"]);
    assert!((1..=MAX_LINES).contains(&lines.len()), "{} lines: {lines:#?}", lines.len());
}

#[test]
fn a_workers_declaration_counts_and_its_handler_does_not() {
    let source = "import waltz.client.Job;
        @WaltzWorker(name = NAME,
            events = EVENT)
        void handle(Job job) {
            vault.decrypt(job.key());
        }
        void helper(Job job) {";
    let counted = ["@WaltzWorker(name = NAME,", "events = EVENT)", "void helper(Job job) {"];
    assert_eq!(plumbing_of(source), counted);
}
