//! Checks the links between the Markdown pages, beginning at the README.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap()
}

/// Returns the text of a page without its code blocks.
fn prose(page: &Path) -> String {
    fs::read_to_string(page).unwrap().split("```").step_by(2).collect()
}

/// Returns the anchors that GitHub derives from a page's headings.
fn anchors(page: &Path) -> BTreeSet<String> {
    let prose = prose(page);
    let headings = prose.lines().filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.chars().filter(|&c| c.is_alphanumeric() || c == '-' || c == '_').collect()
    };
    headings.map(anchor).collect()
}

/// Returns the file and the anchor of each link that stays within the repository.
fn links(page: &Path) -> Vec<(PathBuf, Option<String>)> {
    let prose = prose(page);
    // A space separates the target from the link's title.
    let targets = prose.split("](").skip(1).filter_map(|rest| Some(rest.split_once([')', ' '])?.0));
    let resolve = |target: &str| {
        let (file, anchor) = match target.split_once('#') {
            Some((file, anchor)) => (file, Some(anchor.to_owned())),
            None => (target, None),
        };
        (if file.is_empty() { page.to_owned() } else { page.with_file_name(file) }, anchor)
    };
    targets.filter(|target| !target.contains("://")).map(resolve).collect()
}

fn is_page(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "md")
}

#[test]
fn every_link_leads_to_an_existing_file_and_heading() {
    let mut unread = vec![root().join("README.md")];
    let mut seen = BTreeSet::from_iter(unread.clone());
    let mut broken = Vec::new();
    while let Some(page) = unread.pop() {
        for (file, anchor) in links(&page) {
            let Ok(file) = file.canonicalize() else {
                broken.push(format!("{}: there is no {}", page.display(), file.display()));
                continue;
            };
            let file = if file.is_dir() { file.join("README.md") } else { file };
            if !is_page(&file) || !file.exists() {
                continue;
            }
            if let Some(anchor) = anchor.filter(|anchor| !anchors(&file).contains(anchor)) {
                broken.push(format!("{}: {} has no #{anchor}", page.display(), file.display()));
            }
            if seen.insert(file.clone()) {
                unread.push(file);
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn the_index_links_to_every_page() {
    let index = root().join("docs/README.md");
    let linked: BTreeSet<_> = links(&index).into_iter().map(|(file, _)| file).collect();
    for folder in ["docs", "docs/contributing"] {
        for entry in fs::read_dir(root().join(folder)).unwrap() {
            let file = entry.unwrap().path();
            let is_listed = file == index || linked.contains(&file);
            assert!(!is_page(&file) || is_listed, "docs/README.md lacks {file:?}");
        }
    }
}
