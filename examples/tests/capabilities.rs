//! Checks that each cell of the table of capabilities in `docs/languages.md` has an example that CI runs.
//!
//! A cell has links like ``[`call`, `other.call`](../file "test")``. The test must make each call, by itself or through
//! the helpers and constants of its file. In Rust, helpers may also come from modules that the file imports from. A
//! program in the guide is a doctest: its link names the section, and has the title `main`.
//!
//! The sources are not parsed. All of them are formatted, so indentation shows where a definition ends.

use std::collections::BTreeMap;
use std::path::Path;

use Language::{Java, Python, Rust};

/// Returns the text of a file, given its path from the repository's root.
type Files<'a> = &'a dyn Fn(&str) -> Option<String>;

const HEADER: &str = "| capability | Rust | Python | Java |\n|---|---|---|---|\n";

/// The root modules of the Rust suites that may have examples.
const RUST_SUITES: [&str; 2] = ["client/tests/client/main.rs", "client/src/values/mod.rs"];
const PYTHON_SUITE: &str = "bindings/python/tests";
const JAVA_SUITES: [&str; 2] = ["bindings/java/src/test/java/", "bindings/spring/src/test/java/"];

/// The file that turns pages into doctests.
const DOCTESTS: &str = "examples/src/lib.rs";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Language {
    Rust,
    Python,
    Java,
}

/// A line of code, without comments. A string is one token, even if it continues on later lines.
struct Line {
    indent: usize,
    tokens: Vec<String>,
}

/// A function, a constant or another top-level statement.
struct Definition {
    name: String,
    /// Its attributes, decorators or annotations, and those of the enclosing class or module.
    attributes: Vec<String>,
    tokens: Vec<String>,
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Returns the length of the token or comment at the start of `code`, and whether it is a comment.
fn next_token(code: &str, language: Language) -> (usize, bool) {
    let enclosed = |open: &str, close: &str, has_escapes: bool| {
        let mut characters = code.strip_prefix(open)?.char_indices();
        while let Some((at, character)) = characters.next() {
            if code[open.len() + at..].starts_with(close) {
                return Some(open.len() + at + close.len());
            }
            if has_escapes && character == '\\' {
                characters.next();
            }
        }
        None
    };
    if code.starts_with(if language == Python { "#" } else { "//" }) {
        return (code.find('\n').unwrap_or(code.len()), true);
    }
    if let Some(length) = enclosed("/*", "*/", false) {
        return (length, true);
    }
    let is_lifetime =
        language == Rust && !code.starts_with("'\\") && code.chars().nth(2) != Some('\'');
    let literal = enclosed("r#\"", "\"#", false)
        .or_else(|| enclosed("\"\"\"", "\"\"\"", true))
        .or_else(|| enclosed("\"", "\"", true))
        .or_else(|| if is_lifetime { None } else { enclosed("'", "'", true) });
    let word = code.find(|character| !is_word(character)).unwrap_or(code.len());
    (literal.unwrap_or(word.max(code.chars().next().map_or(0, char::len_utf8))), false)
}

fn lines(mut code: &str, language: Language) -> Vec<Line> {
    let mut lines = vec![Line { indent: 0, tokens: Vec::new() }];
    while !code.is_empty() {
        let (length, is_comment) = next_token(code, language);
        let (token, rest) = code.split_at(length);
        if token == "\n" {
            let indent = rest.len() - rest.trim_start_matches(' ').len();
            lines.push(Line { indent, tokens: Vec::new() });
        } else if !is_comment && token != " " {
            lines.last_mut().unwrap().tokens.push(token.to_owned());
        }
        code = rest;
    }
    lines.retain(|line| !line.tokens.is_empty());
    lines
}

fn flatten(lines: &[Line]) -> Vec<String> {
    lines.iter().flat_map(|line| line.tokens.clone()).collect()
}

/// Whether the tokens of `code` occur in `tokens`, in a row.
fn has(tokens: &[String], code: &str, language: Language) -> bool {
    let wanted = flatten(&lines(code, language));
    tokens.windows(wanted.len()).any(|window| window == wanted)
}

fn definitions(mut lines: &[Line], inherited: &[String], language: Language) -> Vec<Definition> {
    let mut found = Vec::new();
    let mut attributes = inherited.to_vec();
    while let [first, rest @ ..] = lines {
        let continues = |line: &&Line| {
            line.indent > first.indent
                || [")", "]", "{", "}", "where"].contains(&line.tokens[0].as_str())
        };
        let (own, later) = lines.split_at(1 + rest.iter().take_while(continues).count());
        lines = later;
        if ["#", "@"].contains(&first.tokens[0].as_str()) {
            attributes.extend(flatten(own));
            continue;
        }
        let attributes = std::mem::replace(&mut attributes, inherited.to_vec());
        let is_container = match language {
            Rust => first.tokens[0] == "mod" && own.len() > 1,
            Python => false,
            Java => first.indent == 0 && has(&first.tokens, "class", Java),
        };
        if is_container {
            found.extend(definitions(&own[1..], &attributes, language));
            continue;
        }
        let name = first.tokens.windows(2).find_map(|pair| match language {
            Rust => ["fn", "mod"].contains(&pair[0].as_str()).then_some(&pair[1]),
            Python | Java => ["(", "="].contains(&pair[1].as_str()).then_some(&pair[0]),
        });
        let name = name.cloned().unwrap_or_default();
        found.push(Definition { name, attributes, tokens: flatten(own) });
    }
    found
}

fn parse(code: &str, language: Language) -> Vec<Definition> {
    definitions(&lines(code, language), &[], language)
}

impl Definition {
    fn is_test(&self, language: Language) -> bool {
        let is_marked = |code| has(&self.attributes, code, language);
        match language {
            Rust => is_marked("#[test]") || is_marked("#[tokio::test"),
            Python => {
                self.tokens[0] == "def" && self.name.starts_with("test_") && !is_marked("fixture")
            }
            Java => self.tokens[0] == "void" && is_marked("@Test"),
        }
    }

    /// Whether an attribute keeps it from running, always or on some condition.
    fn is_disabled(&self) -> bool {
        self.attributes.iter().enumerate().any(|(at, token)| match token.as_str() {
            "cfg" => !self.attributes[at..].iter().take(4).eq(["cfg", "(", "test", ")"]),
            "cfg_attr" | "ignore" | "should_panic" | "skip" | "skipif" | "xfail" => true,
            other => other.starts_with("Disabled") || other.starts_with("Enabled"),
        })
    }

    /// Returns its code, followed by that of all helpers that it reaches. Calls of helpers are left out, so that a
    /// helper is not mistaken for a call of the same name in the client.
    fn reach(&self, helpers: &[Definition]) -> Vec<String> {
        let mut reached = Vec::new();
        let mut unread = vec![self];
        let mut seen = vec![&self.name];
        while let Some(Definition { tokens, .. }) = unread.pop() {
            for (at, token) in tokens.iter().enumerate() {
                let is_member = at > 0 && tokens[at - 1] == ".";
                let helper = helpers.iter().find(|helper| !is_member && helper.name == *token);
                if let Some(helper) = helper.filter(|helper| !seen.contains(&&helper.name)) {
                    seen.push(&helper.name);
                    unread.push(helper);
                }
                if helper.is_none() || tokens.get(at + 1).is_none_or(|next| next != "(") {
                    reached.push(token.clone());
                }
            }
        }
        reached
    }
}

fn require(holds: bool, fault: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(fault.to_owned()) }
}

fn read(files: Files, path: &str) -> Result<String, String> {
    files(path).ok_or_else(|| format!("there is no file {path}"))
}

/// Returns the code of a file that CI runs.
fn suite_file(files: Files, path: &str, language: Language) -> Result<String, String> {
    let (folder, file) = path.rsplit_once('/').unwrap_or_default();
    let root = RUST_SUITES.iter().find(|root| Path::new(root).parent() == Some(Path::new(folder)));
    let is_in_suite = match language {
        Rust => root.is_some() && file.ends_with(".rs"),
        Python => folder == PYTHON_SUITE && file.starts_with("test_") && file.ends_with(".py"),
        Java => {
            JAVA_SUITES.iter().any(|suite| path.starts_with(suite)) && file.ends_with("Test.java")
        }
    };
    require(is_in_suite, "the file is not in a suite that CI runs for this language")?;
    if let Some(root) = root {
        let declaration = format!("mod {};", file.trim_end_matches(".rs"));
        let declares = |it: &Definition| has(&it.tokens, &declaration, Rust) && !it.is_disabled();
        let is_declared = parse(&read(files, root)?, Rust).iter().any(declares);
        require(is_declared, "the file is not declared as a module, or only on a condition")?;
    }
    read(files, path)
}

/// Returns the first program that runs in a section of the guide.
fn doctest(files: Files, page: &str, anchor: &str) -> Result<String, String> {
    let inclusion = format!("#[doc = include_str!(\"../../{page}\")]");
    let is_included = read(files, DOCTESTS)?.lines().any(|line| line == inclusion);
    require(is_included, "the page is not in a suite that CI runs")?;
    let text = read(files, page)?;
    let mut is_in_section = false;
    for (at, part) in text.split("```").enumerate() {
        if at % 2 == 0 {
            if let Some(heading) = part.lines().rfind(|line| line.starts_with('#')) {
                let words = heading.trim_start_matches(['#', ' ']);
                is_in_section = words.to_lowercase().replace(' ', "-") == anchor;
            }
        } else if is_in_section && let Some(program) = part.strip_prefix("rust\n") {
            return Ok(program.to_owned());
        }
    }
    Err("the section has no program that runs".to_owned())
}

/// Returns the definitions of the neighbouring modules that a Rust file imports from.
fn imported(files: Files, path: &str, code: &str) -> Vec<Definition> {
    let (folder, _) = path.rsplit_once('/').unwrap_or_default();
    let modules = code.lines().filter_map(|line| line.strip_prefix("use crate::")?.split_once(':'));
    let sources = modules.filter_map(|(module, _)| files(&format!("{folder}/{module}.rs")));
    sources.flat_map(|source| parse(&source, Rust)).collect()
}

/// Checks a link, given its text and what follows that in parentheses.
fn check_link(files: Files, text: &str, target: &str, language: Language) -> Result<(), String> {
    let (target, title) = target.split_once(' ').ok_or("the link has no title")?;
    let path = target.strip_prefix("../").map_or_else(|| format!("docs/{target}"), str::to_owned);
    let section = path.split_once('#').filter(|_| language == Rust);
    let code = match section {
        Some((page, anchor)) => doctest(files, page, anchor)?,
        None => suite_file(files, &path, language)?,
    };
    let mut all = parse(&code, language);
    let at = all.iter().position(|it| it.name == title.trim_matches('"'));
    let at = at.ok_or("the function is missing")?;
    all.extend(imported(files, &path, &code));
    let test = &all[at];
    let reached = all[at].reach(&all);
    let is_test = if section.is_some() { test.name == "main" } else { test.is_test(language) };
    require(is_test, "the function is not a test")?;

    let whole = flatten(&lines(&code, language));
    let skips_of_files = ["#![cfg", "pytestmark", "importorskip", "allow_module_level"];
    let skips_of_tests = ["pytest.skip", "pytest.xfail", "assumeTrue", "assumeFalse", "needs!"];
    let is_skipped = test.is_disabled()
        || skips_of_files.iter().any(|skip| has(&whole, skip, Rust))
        || skips_of_tests.iter().any(|skip| has(&reached, skip, language));
    require(!is_skipped, "the test is ignored or skipped")?;

    require(text.contains('`'), "the link names no call")?;
    text.split('`').skip(1).step_by(2).try_for_each(|call| {
        let code = if call.ends_with(is_word) { format!("{call}(") } else { call.to_owned() };
        require(has(&reached, &code, language), &format!("the test does not use `{call}`"))
    })
}

fn check_cell(files: Files, mut cell: &str, language: Language) -> Result<(), String> {
    require(!cell.is_empty(), "the cell is empty")?;
    require(cell.contains("]("), "the cell has no link")?;
    loop {
        let (prose, link) = cell.split_once('[').unwrap_or((cell, ""));
        require(!prose.contains('`'), "a call is outside of a link")?;
        if link.is_empty() {
            return Ok(());
        }
        let (text, rest) = link.split_once("](").ok_or("a link has no target")?;
        let (target, rest) = rest.split_once(')').ok_or("a link is not closed")?;
        check_link(files, text, target, language).map_err(|fault| format!("{target}: {fault}"))?;
        cell = rest;
    }
}

/// Returns the faults of the table in a page.
fn faults(files: Files, page: &str) -> Vec<String> {
    let table = page.split_once(HEADER).map_or("", |(_, table)| table);
    let rows: Vec<_> = table.lines().take_while(|line| line.starts_with('|')).collect();
    if rows.is_empty() {
        return vec!["the table is missing".to_owned()];
    }
    let mut faults = Vec::new();
    for row in rows {
        let mut cells = row.split('|').skip(1).map(str::trim);
        let capability = cells.next().unwrap_or_default();
        for language in [Rust, Python, Java] {
            if let Err(fault) = check_cell(files, cells.next().unwrap_or_default(), language) {
                faults.push(format!("{capability}, {language:?}: {fault}"));
            }
        }
    }
    faults
}

fn repository(path: &str) -> Option<String> {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).ok()
}

#[test]
fn every_cell_has_an_example_that_runs() {
    let faults = faults(&repository, &repository("docs/languages.md").unwrap());
    assert!(faults.is_empty(), "in the table of docs/languages.md:\n{}", faults.join("\n"));
}

#[test]
fn ci_runs_the_suites_of_the_examples() {
    let steps = [
        (".ci/run", "\nstart readme_tests\n"),
        (".ci/run", "\nstart other_crates\n"),
        (".ci/run", "\nrun bindings_tests\n"),
        ("bindings/test", "--test languages -- --ignored"),
        ("examples/tests/languages/main.rs", r#"current_dir(root().join("bindings/python"))"#),
        ("examples/tests/languages/main.rs", r#"surefire("bindings/java""#),
        ("examples/tests/languages/main.rs", r#"surefire("bindings/spring""#),
    ];
    for (file, step) in steps {
        assert!(repository(file).unwrap().contains(step), "{file} no longer has {step:?}");
    }
}

const RS: &str = "client/tests/client/pay.rs";
const PY: &str = "bindings/python/tests/test_pay.py";
const JAVA: &str = "bindings/java/src/test/java/PayTest.java";
const GUIDE: &str = "docs/pay.md";
const PAGE: &str = "docs/languages.md";

/// A repository whose table has no faults. Each of its tests is followed by code that it does not reach.
fn sample() -> BTreeMap<&'static str, String> {
    let rust = format!("[`once`](../{RS} \"pays\") or [`vault.erase`](pay.md#erase \"main\")");
    let others = format!("[`job.once`](../{PY} \"test_pays\") | [`tag`](../{JAVA} \"pays\")");
    let page = format!("{HEADER}| pay | {rust} | {others} |\n");
    let rs = "use crate::names::name;\n\n#[test]\nfn pays() {\n    name();\n}\n\nfn other() {\n    a.once();\n}\n";
    let py = "def test_pays():\n    job.once(1)\n\n\ndef other():\n    job.once(2)\n";
    let java = "class PayTest {\n    @Test\n    void pays() {\n        a.tag();\n    }\n\n    void other() {\n        b.tag();\n    }\n}\n";
    let files = [
        (PAGE, page.as_str()),
        (RUST_SUITES[0], "mod names;\nmod pay;\n"),
        ("client/tests/client/names.rs", "fn name() {\n    job.once();\n}\n"),
        (RS, rs),
        (PY, py),
        (JAVA, java),
        (DOCTESTS, "#[doc = include_str!(\"../../docs/pay.md\")]\nmod guide {}\n"),
        (GUIDE, "# Erase\n\n```rust\nfn main() {\n    vault.erase();\n}\n```\n"),
    ];
    files.into_iter().map(|(path, text)| (path, text.to_owned())).collect()
}

/// Checks that each replacement in a file of the sample causes this fault, and no other.
#[track_caller]
fn assert_fault(expected: &str, replacements: &[(&str, &str, &str)]) {
    let faults_of = |files: &BTreeMap<&str, String>| {
        faults(&|path: &str| files.get(path).cloned(), &files[PAGE])
    };
    assert_eq!(faults_of(&sample()), [""; 0]);
    for (path, old, new) in replacements {
        let mut files = sample();
        let text = files.get_mut(*path).unwrap();
        *text = text.replacen(old, new, 1);
        let found = faults_of(&files);
        assert!(matches!(&found[..], [one] if one.contains(expected)), "{new:?}: {found:?}");
    }
}

#[test]
fn a_cell_without_a_complete_link_is_a_fault() {
    let link = format!("[`tag`](../{JAVA} \"pays\")");
    assert_fault("table is missing", &[(PAGE, "| Java |", "| Kotlin |")]);
    assert_fault("is empty", &[(PAGE, &link, ""), (PAGE, &format!(" {link} |"), "")]);
    assert_fault("has no link", &[(PAGE, &link, "`tag`")]);
    assert_fault("has no title", &[(PAGE, " \"test_pays\"", "")]);
    assert_fault("names no call", &[(PAGE, "`tag`", "example")]);
    assert_fault("outside of a link", &[(PAGE, " or ", " or `unless` or ")]);
}

#[test]
fn a_file_that_ci_does_not_run_is_a_fault() {
    assert_fault("no file", &[(PAGE, "test_pay.py", "test_gone.py")]);
    let outside = [
        (PAGE, RS, "client/examples/pay.rs"),
        (PAGE, "test_pay.py", "pay.py"),
        (PAGE, "PayTest.java", "Pay.java"),
        (PAGE, JAVA, "examples/PayTest.java"),
        (PAGE, JAVA, PY),
        (DOCTESTS, "#[doc", "// #[doc"),
    ];
    assert_fault("not in a suite", &outside);
    let undeclared = ["", "// mod pay;", "#[cfg(any())]\nmod pay;"];
    assert_fault("not declared", &undeclared.map(|new| (RUST_SUITES[0], "mod pay;", new)));
    let idle = [(GUIDE, "rust", "rust,no_run"), (GUIDE, "\n\n", "\n\n## Other\n\n")];
    assert_fault("no program that runs", &idle);
}

#[test]
fn a_function_that_is_missing_or_not_a_test_is_a_fault() {
    assert_fault("is missing", &[RS, PY, JAVA].map(|path| (path, "pays", "paid")));
    let helpers = [
        (RS, "#[test]", "// #[test]"),
        (PAGE, "\"test_pays\"", "\"other\""),
        (PY, "def", "@pytest.fixture\ndef"),
        (PY, "def", "async def"),
        (JAVA, "@Test", "/* @Test */"),
        (JAVA, "void", "private void"),
    ];
    assert_fault("not a test", &helpers);
}

#[test]
fn a_test_that_is_ignored_or_skipped_is_a_fault() {
    let skips = [
        (RS, "#[test]", "#[test]\n#[ignore = \"slow\"]"),
        (RS, "#[test]", "#[cfg(windows)]\n#[test]"),
        (RS, "use", "#![cfg(windows)]\nuse"),
        (PY, "def", "@pytest.mark.skipif(\n    True,\n)\ndef"),
        (PY, "def", "pytestmark = pytest.mark.skip\ndef"),
        (PY, "job", "pytest.skip()\n    job"),
        (JAVA, "@Test", "@Disabled\n    @Test"),
        (JAVA, "class", "@EnabledOnOs(WINDOWS)\nclass"),
        (JAVA, "a.tag", "assumeTrue(false);\n        a.tag"),
    ];
    assert_fault("ignored or skipped", &skips);
}

#[test]
fn a_call_that_the_test_does_not_make_is_a_fault() {
    let unused = [
        (RS, "name();", "// name();"),
        (RS, "name();", "once();\n}\n\nfn once() {"),
        (GUIDE, "erase()", "erase_all()"),
        (PY, "job.once(1)", "print('job.once(1)')"),
        (PY, "job.once(1)", "pass  # job.once(1)"),
        (JAVA, "a.tag()", "int tag = 1"),
        (PAGE, "`tag`", "`tag`, `unless`"),
    ];
    assert_fault("does not use", &unused);
}
