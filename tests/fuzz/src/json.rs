//! Fuzzes JSON texts, paths, commands, patches and CBOR. The first line is a document, and each further one a command
//! with tabs between its words. A flat and a large document must give the same replies.
#![cfg_attr(not(test), no_main)]

#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline_documents::json::answer::Answer;
use marline_documents::json::apply::{self, Document, Effect, Sizes};
use marline_documents::json::budget::Budget;
use marline_documents::json::command::Command;
use marline_documents::json::error::{Error, Result};
use marline_documents::json::parse::parse;
use marline_documents::json::patch::Patch;
use marline_documents::json::{cbor, reads, writes};

type Key = (Sizes, Option<Document>);

fn change((sizes, document): &mut Key, patch: &Patch<'_>) {
    match (
        apply::effect(*sizes, document.as_ref().map(Document::root), patch),
        document,
    ) {
        (Effect::Replace(new), old) => *old = new,
        (Effect::Edit, Some(Document::Large(records))) => apply::edit(*sizes, records, patch),
        (Effect::Edit, _) => panic!("only records are edited"),
    }
}

fn run(key: &mut Key, command: &Command<'_>) -> Result<Answer> {
    let (budget, root) = (Budget::new(50_000), key.1.as_ref().map(Document::root));
    let outcome = match command {
        Command::Read(read) => return reads::run(&budget, root, read),
        Command::Write(write) => writes::run(&budget, root, write)?,
    };
    if let Some(bytes) = outcome.patch {
        change(
            key,
            &Patch::decode(&bytes).expect("a replica accepts the patch"),
        );
    }
    Ok(outcome.answer)
}

fuzz_target!(|data: &[u8]| {
    let mut lines = data.split(|&byte| byte == b'\n');
    let first = lines.next().unwrap_or_default();
    let value = parse(first, None).ok().or_else(|| cbor::decode(first));
    let mut keys = [usize::MAX, 8].map(|bytes| {
        let sizes = Sizes {
            document: bytes,
            child: bytes,
        };
        (sizes, value.clone().map(|it| Document::new(sizes, it)))
    });
    for line in lines.chain([&b"get"[..]]) {
        if let Some(patch) = Patch::decode(line) {
            keys.iter_mut().for_each(|key| change(key, &patch));
        }
        let words: Vec<&[u8]> = line.split(|&byte| byte == b'\t').collect();
        let name = String::from_utf8_lossy(words[0]);
        if let Ok(command) = Command::parse(&name, &words[1..], line.len() % 2 == 0) {
            let replies = keys.each_mut().map(|key| run(key, &command));
            if replies.contains(&Err(Error::Budget)) {
                break;
            }
            assert!(
                replies[0] == replies[1] || name == "debug|memory",
                "{replies:?}"
            );
        }
    }
});
