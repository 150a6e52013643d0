//! A key for the tests, which runs commands as a leader and its replicas would.

mod forms;
mod limits;
mod model;
mod replies;
mod texts;

use super::answer::Answer;
use super::apply::{self, Document, Effect, Sizes};
use super::budget::Budget;
use super::command::Command;
use super::error::Result;
use super::patch::Patch;
use super::{reads, writes};

/// Documents stay flat; have flat and large containers; have only large ones.
const FORMS: [Sizes; 3] = [
    Sizes {
        document: usize::MAX,
        child: usize::MAX,
    },
    Sizes {
        document: 30,
        child: 12,
    },
    Sizes {
        document: 0,
        child: 0,
    },
];

struct Key {
    sizes: Sizes,
    units: usize,
    is_resp3: bool,
    document: Option<Document>,
    /// The patch of the last write.
    logged: Option<Vec<u8>>,
}

impl Key {
    fn new(sizes: Sizes, text: &str) -> Key {
        let mut key = Key {
            sizes,
            units: 1 << 20,
            is_resp3: false,
            document: None,
            logged: None,
        };
        assert_eq!(key.run(&["set", "$", text]), "OK");
        key
    }

    /// The reply as text: aggregates are in parentheses.
    fn run(&mut self, words: &[&str]) -> String {
        self.answer(words)
            .map_or_else(|error| error.to_string(), |it| shown(&it))
    }

    fn answer(&mut self, words: &[&str]) -> Result<Answer> {
        let args: Vec<&[u8]> = words[1..].iter().map(|it| it.as_bytes()).collect();
        let (budget, root) = (
            Budget::new(self.units),
            self.document.as_ref().map(Document::root),
        );
        let outcome = match Command::parse(words[0], &args, self.is_resp3)? {
            Command::Read(read) => return reads::run(&budget, root, &read),
            Command::Write(write) => writes::run(&budget, root, &write)?,
        };
        if let Some(bytes) = &outcome.patch {
            self.apply(&Patch::decode(bytes).unwrap());
        }
        self.logged = outcome.patch;
        Ok(outcome.answer)
    }

    fn apply(&mut self, patch: &Patch<'_>) {
        let effect = apply::effect(
            self.sizes,
            self.document.as_ref().map(Document::root),
            patch,
        );
        match (effect, &mut self.document) {
            (Effect::Replace(new), old) => *old = new,
            (Effect::Edit, Some(Document::Large(records))) => {
                apply::edit(self.sizes, records, patch);
            }
            (Effect::Edit, _) => panic!("only records are edited"),
        }
    }
}

fn shown(answer: &Answer) -> String {
    let list = |all: &[Answer]| all.iter().map(shown).collect::<Vec<_>>().join(" ");
    match answer {
        Answer::Nil => "nil".to_owned(),
        Answer::Simple(text) => text.to_string(),
        Answer::Integer(value) => format!(":{value}"),
        Answer::Double(value) => format!(",{value}"),
        Answer::Boolean(value) => format!("#{value}"),
        Answer::Bulk(text) => String::from_utf8(text.clone()).unwrap(),
        Answer::Array(all) => format!("({})", list(all)),
        Answer::Map(all) => format!("%({})", list(all)),
    }
}
