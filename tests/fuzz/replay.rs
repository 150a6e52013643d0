//! Runs each fuzz target on its corpus, without libFuzzer. `scripts/fuzz` builds the same files as programs.

#![allow(unreachable_pub, clippy::unwrap_used, reason = "a test")]

use std::fs;
use std::path::{Path, PathBuf};

/// Replaces libFuzzer's macro: turns a target into a test.
macro_rules! fuzz_target {
    (|$data:ident: &[u8]| $body:expr) => {
        #[test]
        fn the_corpus_passes() {
            crate::fuzz::replay(module_path!(), |$data: &[u8]| $body);
        }
    };
}

/// Declares the modules of the targets, and the list of their names.
macro_rules! targets {
    ($($name:ident)*) => {
        const TARGETS: &[&str] = &[$(stringify!($name)),*];

        #[path = "src"]
        mod targets {
            #[path = "lib.rs"]
            mod marline_fuzz;
            $(mod $name;)*
        }
    };
}

targets! {
    acl changes command durable filters frames handshake http json log peer quote rdb reply_decode request search
    session snapshot tls token
}

/// Returns the sorted entries of a directory of the corpus.
fn entries(directory: &str) -> Vec<PathBuf> {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fuzz/corpus");
    let entries = fs::read_dir(corpus.join(directory)).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

/// Runs the target of `module` on the empty input, as libFuzzer does, and on each file of its corpus.
fn replay(module: &str, target: fn(&[u8])) {
    let inputs = entries(module.rsplit("::").next().unwrap());
    assert!(!inputs.is_empty(), "the corpus is empty");
    target(&[]);
    for input in inputs {
        println!("{}", input.display());
        target(&fs::read(input).unwrap());
    }
}

#[test]
fn every_corpus_has_a_target() {
    let mut corpora = entries("");
    // The tests of sql/reader replay this one.
    corpora.retain(|path| !path.ends_with("text"));
    let names: Vec<_> = corpora.iter().filter_map(|path| path.file_name()).collect();
    assert_eq!(names, TARGETS);
}
