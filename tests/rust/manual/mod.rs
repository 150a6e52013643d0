//! Checks of the manual's text: generated tables and links. [`protocol`] runs its examples.

#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::fs;
use std::path::{Path, PathBuf};

mod chat;
mod generated;
mod links;
mod protocol;

/// The absolute path of a file of the repository.
fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

/// The text of a file of the repository.
pub(crate) fn document(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap()
}

/// The files below a directory, sorted and relative to the repository.
pub(crate) fn files(directory: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(path(directory)).unwrap() {
        let name = format!("{directory}/{}", entry.unwrap().file_name().display());
        match path(&name).is_dir() {
            true => found.extend(files(&name)),
            false => found.push(name),
        }
    }
    found.sort();
    found
}

/// All pages of the manual.
pub(crate) fn pages() -> Vec<String> {
    let mut pages = files("docs");
    pages.retain(|name| Path::new(name).extension().is_some_and(|it| it == "md"));
    let top_level = [
        "README.md",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "protocol.md",
    ];
    pages.extend(top_level.map(String::from));
    pages
}
