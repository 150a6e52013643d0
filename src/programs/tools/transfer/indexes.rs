//! Reads and writes the definitions of search indexes. No function deletes a document.
//!
//! These commands cannot be repeated as they are. So after an unknown outcome, the error that shows their own effect
//! counts as success.

use std::collections::BTreeSet;

use super::link::{Batch, Link, Outcome};
use super::reader::is_unknown;
use crate::config::DATABASES;
use crate::tools::failure::Failure;
use crate::tools::resp;
use crate::wire::decode::Value;
use crate::wire::quote::quoted;
use crate::wire::rdb::index::{Index, KEEP_DOCUMENTS, dictionary_commands, without_option};
use crate::wire::request::{Args, OwnedArgs};

/// Parts of the errors of Marline, Redis and Valkey about an index, a field or an alias that exists, or is missing.
const EXISTING: [&str; 2] = ["already exists", "duplicate field"];
const MISSING: [&str; 4] = [
    "unknown index",
    "no such index",
    "not found",
    "does not exist",
];

fn is_error_with(reply: &Value, parts: &[&str]) -> bool {
    let Value::Error(text) = reply else {
        return false;
    };
    let text = String::from_utf8_lossy(text).to_ascii_lowercase();
    parts.iter().any(|part| text.contains(part))
}

/// Whether a command has failed because its index, field or alias exists.
pub(in crate::tools) fn exists(reply: &Value) -> bool {
    is_error_with(reply, &EXISTING)
}

/// Whether a command has failed because its index or alias is missing.
pub(in crate::tools) fn is_missing(reply: &Value) -> bool {
    is_error_with(reply, &MISSING)
}

/// An option of `FT.CREATE` that Redis lacks.
pub(in crate::tools) struct OwnOption {
    pub(in crate::tools) name: &'static str,
    operands: usize,
    /// Parts of the errors with which a server refuses it.
    errors: &'static [&'static str],
    /// What an index does without it.
    pub(in crate::tools) consequence: &'static str,
}

/// `TOKENIZER name`.
const TOKENIZER: OwnOption = OwnOption {
    name: "TOKENIZER",
    operands: 1,
    errors: &["`tokenizer`"],
    consequence: "gets its rules for words",
};

/// All such options.
pub(in crate::tools) static OWN_OPTIONS: [OwnOption; 2] = [
    TOKENIZER,
    OwnOption {
        name: KEEP_DOCUMENTS,
        operands: 0,
        errors: &["`keepdocs`"],
        consequence: "deletes all its keys at FT.DROPINDEX with DD",
    },
];

impl OwnOption {
    /// Whether `FT.CREATE` has failed for this option.
    pub(in crate::tools) fn is_refused_by(&self, reply: &Value) -> bool {
        is_error_with(reply, self.errors)
    }

    /// A command without this option, if it has that.
    pub(in crate::tools) fn removed_from(&self, command: &OwnedArgs) -> Option<OwnedArgs> {
        let plain = without_option(command.args(), self.name, self.operands);
        (plain != *command).then_some(plain)
    }

    /// The option for which a server has refused a command with this reply, and the command without it.
    pub(in crate::tools) fn refused(
        command: &OwnedArgs,
        reply: &Value,
    ) -> Option<(&'static OwnOption, OwnedArgs)> {
        let mut named = OWN_OPTIONS.iter().filter(|it| it.is_refused_by(reply));
        named.find_map(|it| Some((it, it.removed_from(command)?)))
    }
}

/// Executes a command that adds an index, fields or an alias, and returns its reply.
pub(in crate::tools) fn add(
    link: &mut Link<'_>,
    db: u8,
    command: Args<'_>,
) -> Result<Value, Failure> {
    let (mut batch, mut may_have_run) = (Batch::default(), false);
    batch.push(db, &command.iter().collect::<Vec<_>>());
    loop {
        match link.attempt(&batch, &[0])?.swap_remove(0) {
            Outcome::Reply(reply) if may_have_run && exists(&reply) => return Ok(Value::Nil),
            Outcome::Reply(reply) => return Ok(reply),
            outcome => may_have_run |= outcome == Outcome::Unknown,
        }
        link.wait_to_retry()?;
    }
}

/// Executes `FT.CREATE`, in place of an index or alias with the same name, and returns its reply.
pub(in crate::tools) fn replace(
    link: &mut Link<'_>,
    db: u8,
    command: Args<'_>,
) -> Result<Value, Failure> {
    let reply = add(link, db, command)?;
    if !exists(&reply) {
        return Ok(reply);
    }
    // FT.DROPINDEX of an alias would drop its index.
    let (name, listed) = (command.at(1), link.execute(db, "FT._LIST", &[])?);
    let is_index = strings(&listed).any(|it| it == name);
    let removal = if is_index {
        "FT.DROPINDEX"
    } else {
        "FT.ALIASDEL"
    };
    remove(link, db, removal, name)?;
    add(link, db, command)
}

/// Executes `FT.DROPINDEX` or `FT.ALIASDEL`, unless the name is unknown.
pub(in crate::tools) fn remove(
    link: &mut Link<'_>,
    db: u8,
    command: &'static str,
    name: &[u8],
) -> Result<(), Failure> {
    match link.call(db, &[command.as_bytes(), name])? {
        reply if is_missing(&reply) => Ok(()),
        reply => link.checked(command, reply).map(drop),
    }
}

/// The words that some `FT.DICTADD` add.
fn words(commands: &[OwnedArgs]) -> BTreeSet<&[u8]> {
    (commands.iter().flat_map(|it| it.args().skip(2).iter())).collect()
}

/// Deletes the words of a dictionary that are not `kept`: all, or those that were `copied`.
pub(in crate::tools) fn remove_words(
    link: &mut Link<'_>,
    dictionary: &Index,
    copied: Option<&[OwnedArgs]>,
    kept: &[OwnedArgs],
) -> Result<(), Failure> {
    let (db, name) = (dictionary.db, &dictionary.name[..]);
    let (copied, kept) = (copied.map(words), words(kept));
    let is_gone =
        |word: &&[u8]| !kept.contains(word) && copied.as_ref().is_none_or(|it| it.contains(word));
    let present = link.call(db, &[b"FT.DICTDUMP", name])?;
    let others = Vec::from_iter(strings(&present).filter(is_gone));
    for command in dictionary_commands(name, &others) {
        link.execute(
            db,
            "FT.DICTDEL",
            &Vec::from_iter(command.args().skip(1).iter()),
        )?;
    }
    Ok(())
}

/// The indexes of a node or cluster, or the error with which it refuses to list them.
pub(in crate::tools) fn definitions(
    link: &mut Link<'_>,
) -> Result<Result<Vec<Index>, String>, Failure> {
    const COMMAND: &str = "FT._DEFINITIONS";
    let mut commands = Vec::new();
    for db in 0..DATABASES {
        if !link.has_database(db)? {
            break;
        }
        match link.call(db, &[COMMAND.as_bytes()])? {
            reply if is_unknown(&reply) => break,
            Value::Error(text) => return Ok(Err(String::from_utf8_lossy(&text).into_owned())),
            Value::Array(all) => commands.extend(all.iter().map(|it| (db, strings(it).collect()))),
            _ => return Err(link.unexpected(COMMAND)),
        }
    }
    Ok(Ok(Index::of_commands(commands)))
}

/// The database and the name of each index of a server, as far as the user may list them.
pub(in crate::tools) fn names(link: &mut Link<'_>) -> Result<BTreeSet<(u8, Vec<u8>)>, Failure> {
    let mut names = BTreeSet::new();
    for db in 0..DATABASES {
        if link.has_database(db).unwrap_or(false) {
            names.extend(strings(&link.call(db, &[b"FT._LIST"])?).map(|it| (db, it.to_vec())));
        }
    }
    Ok(names)
}

fn strings(array: &Value) -> impl Iterator<Item = &[u8]> {
    resp::items(array).iter().filter_map(resp::bytes)
}

/// `verb`, which is `FT.ALIASADD` or `FT.ALIASUPDATE`, for each alias of an index.
pub(in crate::tools) fn alias_commands(index: &Index, verb: &str) -> Vec<OwnedArgs> {
    let command = |alias: &Vec<u8>| OwnedArgs::from_iter([verb.as_bytes(), alias, &index.name]);
    index.aliases.iter().map(command).collect()
}

/// The commands that create an index and its aliases, as lines for `marline cli` and `redis-cli`.
pub(in crate::tools) fn script(index: &Index) -> Vec<u8> {
    let mut text = Vec::new();
    for command in index
        .commands
        .iter()
        .chain(&index.synonyms)
        .chain(&alias_commands(index, "FT.ALIASADD"))
    {
        for (at, word) in command.args().iter().enumerate() {
            text.extend((at > 0).then_some(b' '));
            quoted(word, &mut text);
        }
        text.push(b'\n');
    }
    text
}
