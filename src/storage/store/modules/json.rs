//! JSON documents in the store. [`marline_documents::json`] has their forms and their commands.
//!
//! | version of a dump | written by | parts |
//! |---|---|---|
//! | 2 | RedisJSON 2.0 previews | the text, and a trailer without data |
//! | 3 | Redis up to 8.6, Valkey, Marline | the text |
//! | 4 | Redis 8.8 | CBOR |

pub mod detached;

use std::cell::Cell;
use std::ops::Range;

use marline_documents::json::answer::Answer;
use marline_documents::json::apply::{self, Document, Effect, Sizes};
use marline_documents::json::budget::{Budget, UNIT_BYTES};
use marline_documents::json::command::Command;
use marline_documents::json::error::Error;
use marline_documents::json::flat::Flat;
use marline_documents::json::patch::Patch;
use marline_documents::json::value::Value;
use marline_documents::json::{cbor, parse, print, reads, records, writes};
use smallvec::SmallVec;

use super::key::{Content, ModuleKey, Records, RecordsMut, Stored};
use super::{Effects, Rejection};
use crate::command::modules::{ModuleCall, json};
use crate::store::memory::long::Long;
use crate::store::structures::large::Large;
use crate::store::structures::sequence::Items;
use crate::store::structures::tree::TreeBuilder;
use crate::store::working;
use crate::testing::buggify::{self, Size};
use crate::wire::rdb::value::{Module, Part};
use crate::wire::reply::{Reply, ReplyFormat};

pub(super) const EFFECTS: Effects = Effects {
    of: &json::TYPE,
    apply,
    bytes_after: |_, _| None,
    ignores_other_types: &[],
    plan: Some(plan),
    merge: None,
    text: Some(text),
    save: |value, keep| (3, vec![keep(&text(value))]),
    load,
};

/// The most bytes of a document, and of the arguments of a call. A text is at most six times as long as its document,
/// so a dump fits into one argument.
const BYTES_MAX: usize = 64 << 20;
const TOO_LARGE: &str = "ERR a JSON document has at most 64 MiB";
/// The budget for which a command needs not ask for memory.
const UNITS_MIN: usize = 1 << 15;
/// A trial has so many times that budget.
const TRIAL_FACTOR: usize = 16;
/// The budget of any command, and what each byte of its document and arguments adds.
const UNITS: (usize, usize) = (1 << 22, 8);
/// A parsed value, its patch, its entry of the log and its records take up to so many times its text.
const COPIES: usize = 32;

/// How long the calls of the present command may take.
#[derive(Clone, Copy, PartialEq)]
enum Allowed {
    /// As long as the budget of each permits.
    Fully,
    /// So many units together.
    Units(usize),
    /// They have needed more than that.
    Exceeded,
}

thread_local! {
    static ALLOWED: Cell<Allowed> = const { Cell::new(Allowed::Fully) };
    /// The records of the document that the patch being applied sets, if another thread has built them.
    static BUILT: Cell<Option<Large>> = const { Cell::new(None) };
}

/// Runs a command for about a millisecond at most. Returns false if it needs longer: its reply is then meaningless.
#[inline]
pub fn briefly(command: impl FnOnce()) -> bool {
    ALLOWED.set(Allowed::Units(buggify::size(Size::Job, UNITS_MIN)));
    command();
    ALLOWED.replace(Allowed::Fully) != Allowed::Exceeded
}

/// Runs a command for about 16 ms at most. Returns `None` if it needs longer, or if memory is short.
pub fn as_trial<T>(command: impl FnOnce() -> T) -> Option<T> {
    let units = TRIAL_FACTOR * buggify::size(Size::Job, UNITS_MIN);
    if !working::is_available(2 * UNIT_BYTES * units) {
        return None;
    }
    ALLOWED.set(Allowed::Units(units));
    let result = command();
    (ALLOWED.replace(Allowed::Fully) != Allowed::Exceeded).then_some(result)
}

/// Whether [`briefly`] will return false. The command must then change no key.
#[inline]
pub fn is_cut_short() -> bool {
    ALLOWED.get() == Allowed::Exceeded
}

fn cut_short() -> writes::Outcome {
    ALLOWED.set(Allowed::Exceeded);
    writes::Outcome {
        answer: Answer::Nil,
        patch: None,
    }
}

/// The records of a document with this flat value, if they are so many that they always form a tree.
fn tree_of(value: &[u8]) -> Option<Large> {
    let root = Some(Flat::of(value)).filter(|&it| Sizes::default().is_large(it))?;
    BUILT.take().or_else(|| {
        let mut items = TreeBuilder::default();
        items.push(&[&[json::TYPE.number]]);
        apply::each_record(sizes(), root, 0, &mut |record| items.push(&[record]));
        Some(Large {
            items: items.finish(),
            ..Large::default()
        })
    })
}

/// The outermost value of a document.
fn root<'s>(stored: &'s Stored<'_>) -> Value<'s> {
    match stored {
        // A placeholder reads as an empty string. The unit that has read it runs again.
        Stored::Bytes([]) => Value::of_bytes(&[0]),
        Stored::Bytes(bytes) => Value::of_bytes(bytes),
        Stored::Records(records) => Value::of_records(records),
    }
}

fn text(stored: Stored<'_>) -> Vec<u8> {
    print::plain(root(&stored))
}

/// The text that JSON.GET returns after JSON.SET has stored this one.
///
/// # Errors
/// That of JSON.SET.
pub fn normalized(text: &[u8]) -> Result<Vec<u8>, Rejection> {
    check_arguments(text.len())?;
    let flat = parse::parse(text, None).map_err(|error| error.to_string())?;
    // The path, and the head of the patch.
    check_arguments(flat.len().max(text.len()) + 2)?;
    Ok(print::plain(Value::of_bytes(&flat)))
}

fn check_arguments(bytes: usize) -> Result<(), &'static str> {
    match bytes {
        ..=BYTES_MAX => working::ask(COPIES * bytes),
        _ => Err(TOO_LARGE),
    }
}

fn sizes() -> Sizes {
    let Sizes { document, child } = Sizes::default();
    let [document, child] = [document, child].map(|it| buggify::size(Size::FlatDocument, it));
    Sizes { document, child }
}

fn content(document: Document) -> Content {
    match document {
        Document::Flat(bytes) => Content::Bytes(bytes),
        Document::Large(records) => Content::Records(records),
    }
}

/// The text of a document in a dump of any version; `None` if it is invalid, or has another type.
pub fn text_of_dump(value: &Module) -> Option<Vec<u8>> {
    let flat =
        flat_of_dump(value.version, &value.parts).filter(|_| value.name == json::TYPE.name)?;
    Some(print::plain(Value::of_bytes(&flat)))
}

/// The most memory for the records of a document in a dump, besides their bytes; 0 for another type.
pub(super) fn parsing_bytes(value: &Module) -> usize {
    /// The memory for a member or an element in all forms of the document.
    const CHILD_BYTES: usize = 64;
    let children = match (value.version, value.parts.first()) {
        _ if value.name != json::TYPE.name => 0,
        // In CBOR, one byte can be an element.
        (4, Some(Part::String(bytes))) => bytes.len(),
        (_, Some(Part::String(text))) => text.split(|&it| it == b',').count(),
        _ => 0,
    };
    CHILD_BYTES * children
}

fn flat_of_dump(version: u16, parts: &[Part]) -> Option<Vec<u8>> {
    match (version, parts) {
        (2, [Part::String(text), Part::Integer(_), ..]) | (3, [Part::String(text)]) => {
            parse::parse(text, None).ok()
        }
        (4, [Part::String(bytes)]) => cbor::decode(bytes),
        _ => None,
    }
}

fn load(version: u16, parts: &[Part]) -> Option<Content> {
    let flat = flat_of_dump(version, parts)?;
    Some(content(Document::new(sizes(), flat)))
}

/// Parses and runs a call. Returns its reply, and its patch if it changes the document.
fn run(
    stored: Option<Stored<'_>>,
    call: ModuleCall<'_>,
    format: ReplyFormat,
) -> Result<writes::Outcome, Rejection> {
    let name = json::TYPE.operations[usize::from(call.operation)];
    let rejection = |error| match error {
        Error::Arity => format!("ERR wrong number of arguments for '{name}' command"),
        _ => error.to_string(),
    };
    let args: SmallVec<[&[u8]; 4]> = call.args.iter().collect();
    let bytes: usize = args.iter().map(|it| it.len()).sum();
    check_arguments(bytes)?;
    let brief = match ALLOWED.get() {
        Allowed::Fully => None,
        Allowed::Units(units) if bytes / UNIT_BYTES <= units => Some(units - bytes / UNIT_BYTES),
        Allowed::Units(_) | Allowed::Exceeded => return Ok(cut_short()),
    };
    let short = &name[json::TYPE.prefix.len()..];
    let command = Command::parse(short, &args, format != ReplyFormat::Resp2).map_err(rejection)?;
    let attempt = |units| {
        let (budget, root) = (Budget::new(units), stored.as_ref().map(root));
        let unchanged = |answer| writes::Outcome {
            answer,
            patch: None,
        };
        let outcome = match &command {
            Command::Write(write) => writes::run(&budget, root, write),
            Command::Read(read) => match reads::run(&budget, root, read) {
                Err(Error::Rejected(_)) if short == "mget" => Ok(unchanged(Answer::Nil)),
                answer => answer.map(unchanged),
            },
        };
        crate::pulse::tick(units - budget.left());
        if brief.is_some() {
            ALLOWED.set(Allowed::Units(budget.left()));
        }
        outcome
    };
    let mut outcome = attempt(brief.unwrap_or(UNITS_MIN));
    if matches!(outcome, Err(Error::Budget)) {
        if brief.is_some() {
            return Ok(cut_short());
        }
        let most = UNITS.0 + UNITS.1 * (bytes + stored.map_or(0, Stored::bytes));
        let mut units = most;
        // The text grows in a buffer that doubles.
        while !working::is_available(2 * UNIT_BYTES * units) {
            units /= 2;
        }
        outcome = attempt(units);
        if units < most && matches!(outcome, Err(Error::Budget)) {
            return Err(working::refuse(4 * UNIT_BYTES * units).into());
        }
    }
    Ok(outcome.map_err(rejection)?)
}

/// Checks that a document may get a patch, after earlier ones of so many bytes.
fn check_patch(
    (stored, planned_bytes): (Option<Stored<'_>>, usize),
    call: ModuleCall<'_>,
    patch: &[u8],
) -> Result<(), &'static str> {
    let kept = stored.filter(|_| Patch::new_root(patch).is_none());
    if call.operation < json::GROWING
        && kept.map_or(0, Stored::bytes) + planned_bytes + patch.len() > BYTES_MAX
    {
        return Err(TOO_LARGE);
    }
    working::ask(COPIES * patch.len())
}

fn plan(
    (stored, planned_bytes): (Option<Stored<'_>>, usize),
    call: ModuleCall<'_>,
    reply: &mut Reply<'_>,
) -> Result<Option<Vec<u8>>, Rejection> {
    let outcome = run(stored, call, reply.format())?;
    if let Some(patch) = &outcome.patch {
        check_patch((stored, planned_bytes), call, patch)?;
    }
    write_answer(&outcome.answer, reply);
    Ok(outcome.patch)
}

fn apply(
    key: ModuleKey<'_, '_, '_>,
    call: ModuleCall<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    if call.operation >= json::WRITES {
        write_answer(&run(key.value(), call, reply.format())?.answer, reply);
        return Ok(());
    }
    let (bytes, sizes, event) = (
        call.args.iter().next().unwrap_or_default(),
        sizes(),
        call.operation,
    );
    // A plan of this node is valid.
    let is_valid = |mut value: &[u8]| {
        !call.args.is_decoded()
            || Flat::take(&mut value).is_some_and(|it| it.is_valid(0)) && value.is_empty()
    };
    match Patch::new_root(bytes).filter(|it| is_valid(it)) {
        Some(value) if let Some(tree) = tree_of(value) => key.replace_tree(&tree, event),
        Some(value) => key.replace(&content(Document::new(sizes, value.to_vec())), event)?,
        None => {
            let patch = Patch::decode(bytes).ok_or("ERR the patch of a document is malformed")?;
            match apply::effect(sizes, key.value().as_ref().map(root), &patch) {
                Effect::Replace(Some(document)) => key.replace(&content(document), event)?,
                Effect::Replace(None) => key.delete(event),
                Effect::Edit => key.edit(event, |all| apply::edit(sizes, all, &patch))?,
            }
        }
    }
    reply.ok();
    Ok(())
}

/// Encodes an answer.
pub fn write_answer(answer: &Answer, reply: &mut Reply<'_>) {
    match answer {
        Answer::Nil => reply.nil(),
        Answer::Simple(text) => reply.simple(text),
        Answer::Integer(value) => reply.int(*value),
        Answer::Double(value) => reply.double(*value),
        Answer::Boolean(value) => reply.boolean(*value),
        Answer::Bulk(text) => reply.bulk(text),
        Answer::Array(all) => reply.array(all.len()),
        Answer::Map(all) => reply.map(all.len() / 2),
    }
    if let Answer::Array(all) | Answer::Map(all) = answer {
        all.iter().for_each(|it| write_answer(it, reply));
    }
}

macro_rules! document_records {
    ($type:ty, $this:ident => $records:expr) => {
        impl records::Records for $type {
            fn count(&$this) -> usize {
                $records.count()
            }

            fn record(&$this, at: usize) -> &[u8] {
                $records.get(at).expect("the document has the record")
            }

            fn range(&$this, range: Range<usize>) -> Box<dyn Iterator<Item = &[u8]> + '_> {
                Box::new($records.iter(range))
            }

            fn seek(&$this, key: &[u8]) -> usize {
                $records.partition_point(|record| record < key)
            }
        }
    };
}

document_records!(Records<'_>, self => (*self));
document_records!(Long, self => Records(self.large().map_or(Items::Flat(self.bytes()), |it| Items::Tree(&it.items))));
document_records!(RecordsMut<'_>, self => self.records().expect("a large document keeps the head of its root"));

impl records::RecordsMut for RecordsMut<'_> {
    fn insert(&mut self, at: usize, record: &[u8]) {
        RecordsMut::insert(self, at, record);
    }

    fn replace(&mut self, at: usize, record: &[u8]) {
        RecordsMut::replace(self, at, record);
    }

    fn remove(&mut self, range: Range<usize>) {
        RecordsMut::remove(self, range);
    }
}
