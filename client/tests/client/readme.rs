//! Tests that the crate's README shows code that compiles.

#[test]
fn the_readme_shows_the_body_of_the_first_example_word_for_word() {
    let readme = include_str!("../../README.md");
    let example = include_str!("../../examples/first.rs");
    let (_, main) = example.split_once("async fn main()").expect("the example has a main");
    let (_, body) = main.split_once("{\n").expect("it has a body");
    let (body, _) = body.split_once("    Ok(())\n}").expect("the body ends with its result");
    let lines = body.lines().map(|line| line.strip_prefix("    ").unwrap_or(line));
    let shown = lines.collect::<Vec<_>>().join("\n");
    assert!(
        readme.contains(&format!("```rust\n{shown}\n```")),
        "copy the body of client/examples/first.rs into client/README.md:\n{shown}"
    );
}
