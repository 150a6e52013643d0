//! Links between pages, and references between pages and sources.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use super::{document, files, pages, path};

/// The lines outside of code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    text.split("```").step_by(2).flat_map(str::lines)
}

/// The targets of the links to files of the repository.
fn links(text: &str) -> Vec<&str> {
    prose(text)
        .flat_map(|line| line.split("](").skip(1))
        .filter_map(|rest| Some(rest.split_once(')')?.0))
        .filter(|target| !target.contains("://"))
        .collect()
}

/// The anchors of the headings, as GitHub derives them.
fn anchors(text: &str) -> Vec<String> {
    let anchor = |heading: &str| {
        let mut title = heading.trim_start_matches('#').trim().to_lowercase();
        title.retain(|it| it.is_alphanumeric() || " -_".contains(it));
        title.replace(' ', "-")
    };
    let headings = prose(text).filter(|line| line.starts_with('#'));
    headings.map(anchor).collect()
}

/// The file that a link of `page` leads to; `None` if the file or its anchor does not exist.
fn follow(page: &str, link: &str) -> Option<PathBuf> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => path(page),
        file => path(page).with_file_name(file),
    };
    if !anchor.is_empty() {
        let anchors = anchors(&fs::read_to_string(&target).ok()?);
        anchors.iter().find(|it| *it == anchor)?;
    }
    target.canonicalize().ok()
}

/// The words of a text that are paths below one of `directories` and do not exist. Patterns are ignored.
fn missing_paths<'a>(text: &'a str, directories: &[&str]) -> Vec<&'a str> {
    text.split(|it: char| !it.is_ascii_alphanumeric() && !"/._-*".contains(it))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| directories.iter().any(|it| word.starts_with(it)))
        .filter(|word| !word.contains('*') && !path(word).exists())
        .collect()
}

#[test]
fn links_lead_to_existing_files_and_headings() {
    let mut broken = Vec::new();
    for page in pages() {
        for link in links(&document(&page)) {
            if follow(&page, link).is_none() {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

#[test]
fn every_page_is_listed_in_the_index_or_the_command_index() {
    let mut listed = BTreeSet::new();
    for index in ["docs/README.md", "docs/commands.md"] {
        let text = document(index);
        listed.extend(links(&text).iter().filter_map(|link| follow(index, link)));
    }
    let mut pages = pages();
    pages.retain(|it| !it.ends_with("README.md"));
    pages.retain(|it| !listed.contains(&path(it).canonicalize().unwrap()));
    assert!(pages.is_empty(), "not listed: {pages:#?}");
}

#[test]
fn files_that_pages_and_sources_name_exist() {
    let mut missing = Vec::new();
    for (names, directories) in [
        (
            pages(),
            &["docs/", "src/", "tests/", "scripts/", ".ci/"][..],
        ),
        (files("src"), &["docs/"]),
    ] {
        for name in names {
            let text = document(&name);
            let paths = missing_paths(&text, directories);
            missing.extend(paths.iter().map(|it| format!("{name}: {it}")));
        }
    }
    assert!(missing.is_empty(), "no such files: {missing:#?}");
}

#[test]
fn broken_references_are_detected() {
    let text = "## Keys, `TTL`\n[a](a.md#b) [c](https://c)\n```sh\n# [d](d)\n```\n[e\nf](#g)";
    assert_eq!(links(text), ["a.md#b", "#g"]);
    assert_eq!(anchors(text), ["keys-ttl"]);
    assert!(follow("docs/http.md", "../README.md#marline").is_some());
    assert_eq!(follow("docs/http.md", "../README.md#absent"), None);
    assert_eq!(follow("docs/http.md", "protocol.md"), None);
    let missing = missing_paths("`src/absent.rs`, src/lib.rs.", &["src/"]);
    assert_eq!(missing, ["src/absent.rs"]);
}
