//! The arguments of the commands on one document. Parsing them needs no document.
//!
//! The caller builds JSON.MGET and JSON.MSET from one command for each key. In JSON.MGET, a key that fails gives nil.

use super::answer::Format;
use super::build::Open;
use super::error::{Error, Result};
use super::flat::{self, Flat, Kind};
use super::number::{Number, Operator, Precision};
use super::parse::parse;
use super::path::Path;
use super::print::Style;

/// A parsed path takes up to 16 times its length.
const GET_BYTES_MAX: usize = 1 << 20;
const SYNTAX: Error = Error::Rejected("syntax error");

/// A parsed command.
#[derive(Debug)]
pub enum Command<'a> {
    /// A command that never changes its document.
    Read(Read<'a>),
    /// A command that may change it.
    Write(Write<'a>),
}

/// A command for [`reads::run`](super::reads::run).
#[derive(Debug)]
pub struct Read<'a> {
    pub(super) path: Path<'a>,
    pub(super) query: Query<'a>,
}

/// A command for [`writes::run`](super::writes::run).
#[derive(Debug)]
pub struct Write<'a> {
    pub(super) path: Path<'a>,
    pub(super) update: Update,
}

/// What a read returns of each match.
#[derive(Debug)]
pub(super) enum Query<'a> {
    Get {
        others: Vec<Path<'a>>,
        format: Format,
        style: Style<'a>,
    },
    Resp,
    Type {
        is_resp3: bool,
    },
    Memory,
    StringLength,
    ArrayLength,
    ObjectLength,
    Names,
    Find {
        wanted: Vec<u8>,
        start: i64,
        end: i64,
    },
}

/// What a write does to each match. Bytes are a flat value.
#[derive(Debug)]
pub(super) enum Update {
    /// `must_exist` is true with `XX`, and false with `NX`.
    Set {
        value: Vec<u8>,
        must_exist: Option<bool>,
    },
    Merge(Vec<u8>),
    Delete,
    Clear,
    Toggle,
    Compute {
        operator: Operator,
        operand: Number,
        is_resp3: bool,
    },
    Append(Vec<u8>),
    /// Without an index, the elements of the array are appended.
    Insert {
        index: Option<i64>,
        array: Vec<u8>,
    },
    Pop {
        index: i64,
        format: Format,
    },
    Trim {
        start: i64,
        last: i64,
    },
}

impl<'a> Command<'a> {
    /// Parses the arguments after the key. `name` is that in the command table, without `json.`.
    ///
    /// # Errors
    /// An argument is invalid, or their number is wrong.
    pub fn parse(name: &str, args: &[&'a [u8]], is_resp3: bool) -> Result<Command<'a>> {
        let query = match (name, args) {
            ("get", _) => return get(args, is_resp3).map(Command::Read),
            ("mget", [_]) => Query::Get {
                others: Vec::new(),
                format: Format::Text,
                style: Style::default(),
            },
            ("resp", [] | [_]) => Query::Resp,
            ("type", [] | [_]) => Query::Type { is_resp3 },
            ("debug|memory", [] | [_]) => Query::Memory,
            ("strlen", [] | [_]) => Query::StringLength,
            ("arrlen", [] | [_]) => Query::ArrayLength,
            ("objlen", [] | [_]) => Query::ObjectLength,
            ("objkeys", [] | [_]) => Query::Names,
            ("arrindex", [_, wanted, range @ ..]) if range.len() <= 2 => {
                let bound = |at: usize| range.get(at).map_or(Ok(0), |it| integer(it));
                Query::Find {
                    start: bound(0)?,
                    end: bound(1)?,
                    wanted: parse(wanted, None)?,
                }
            }
            _ => return write(name, args, is_resp3).map(Command::Write),
        };
        Ok(Command::Read(Read {
            path: first_path(args)?,
            query,
        }))
    }
}

fn write<'a>(name: &str, args: &[&'a [u8]], is_resp3: bool) -> Result<Write<'a>> {
    let compute = |operator, text| match Flat::of(&parse(text, None)?).kind() {
        Kind::Number(operand) => Ok(Update::Compute {
            operator,
            operand,
            is_resp3,
        }),
        _ => Err(Error::Rejected("bad input number")),
    };
    let update = match (name, args) {
        ("set" | "mset", [_, text, options @ ..]) => set(text, options)?,
        ("merge", [_, text, options @ ..]) => {
            options.chunks(2).try_for_each(check_input_format)?;
            Update::Merge(parse(text, None)?)
        }
        ("del" | "forget", [] | [_]) => Update::Delete,
        ("clear", [] | [_]) => Update::Clear,
        ("toggle", [_]) => Update::Toggle,
        ("numincrby", [_, text]) => compute(Operator::Add, text)?,
        ("nummultby", [_, text]) => compute(Operator::Multiply, text)?,
        ("numpowby", [_, text]) => compute(Operator::Power, text)?,
        ("strappend", [text]) => return write(name, &[b".", text], is_resp3),
        ("strappend", [_, text]) => match parse(text, None)? {
            string if matches!(Flat::of(&string).kind(), Kind::String(_)) => Update::Append(string),
            _ => return Err(Error::Expected("string")),
        },
        ("arrappend", [_, _, ..]) => insert(None, &args[1..])?,
        ("arrinsert", [_, index, _, ..]) => insert(Some(integer(index)?), &args[2..])?,
        ("arrtrim", [_, start, last]) => Update::Trim {
            start: integer(start)?,
            last: integer(last)?,
        },
        ("arrpop", [option, format, rest @ ..]) if is(option, "FORMAT") => {
            return pop(rest, reply_format(format, b"STRINGS", is_resp3)?);
        }
        ("arrpop", _) => return pop(args, Format::Text),
        _ => return Err(Error::Arity),
    };
    Ok(Write {
        path: first_path(args)?,
        update,
    })
}

fn is(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

/// The path in the first argument, or the root as a legacy path.
fn first_path<'a>(args: &[&'a [u8]]) -> Result<Path<'a>> {
    Path::parse(args.first().map_or(b".", |it| it))
}

fn integer(text: &[u8]) -> Result<i64> {
    let number = str::from_utf8(text).ok().and_then(|it| it.parse().ok());
    let is_canonical = |it: &i64| itoa::Buffer::new().format(*it).as_bytes() == text;
    number
        .filter(is_canonical)
        .ok_or(Error::Rejected("Couldn't parse as integer"))
}

/// The argument of `FORMAT`. `text`: the name that the command has for JSON text.
fn reply_format(name: &[u8], text: &[u8], is_resp3: bool) -> Result<Format> {
    match name {
        _ if !is_resp3 => Err(Error::Rejected("FORMAT argument is not supported on RESP2")),
        b"EXPAND1" => Ok(Format::Scalars),
        b"EXPAND" => Ok(Format::Expanded),
        _ if name == text => Ok(Format::Text),
        _ => Err(Error::Rejected("wrong reply format")),
    }
}

/// Checks `FORMAT` and its argument in a write. Both of the accepted names mean JSON text.
fn check_input_format(option: &[&[u8]]) -> Result<()> {
    match option {
        [name, ..] if !is(name, "FORMAT") => Err(SYNTAX),
        [_, b"JSON" | b"STRING"] => Ok(()),
        [_, b"BSON"] => Err(Error::Rejected("FORMAT BSON is not supported")),
        [_, _] => Err(Error::Rejected("wrong format")),
        _ => Err(Error::Arity),
    }
}

fn get<'a>(args: &[&'a [u8]], is_resp3: bool) -> Result<Read<'a>> {
    let (mut first, mut others, mut format, mut style) =
        (None, Vec::new(), Format::Text, Style::default());
    if args.len() > 1 && args.iter().map(|it| it.len()).sum::<usize>() > GET_BYTES_MAX {
        return Err(Error::Rejected(
            "the paths and options of JSON.GET have at most 1 MiB",
        ));
    }
    let mut words = args.iter().copied();
    while let Some(word) = words.next() {
        let mut operand = || words.next().ok_or(Error::Arity);
        match word {
            _ if is(word, "INDENT") => style.indent = operand()?,
            _ if is(word, "NEWLINE") => style.newline = operand()?,
            _ if is(word, "SPACE") => style.space = operand()?,
            _ if is(word, "FORMAT") => format = reply_format(operand()?, b"STRING", is_resp3)?,
            // Characters beyond ASCII are never escaped.
            _ if is(word, "NOESCAPE") => {}
            _ if first.is_none() => first = Some(word),
            _ => others.push(Path::parse(word)?),
        }
    }
    Ok(Read {
        path: first_path(first.as_slice())?,
        query: Query::Get {
            others,
            format,
            style,
        },
    })
}

fn set(text: &[u8], mut options: &[&[u8]]) -> Result<Update> {
    let (mut must_exist, mut precision) = (None, None);
    while let [option, rest @ ..] = options {
        if (is(option, "NX") || is(option, "XX")) && must_exist.is_none() {
            (must_exist, options) = (Some(is(option, "XX")), rest);
            continue;
        }
        match rest.first() {
            _ if !is(option, "FPHA") => check_input_format(options.get(..2).unwrap_or(options))?,
            Some(name) if is(name, "FP64") => precision = Some(Precision::Double),
            Some(name) if is(name, "FP32") => precision = Some(Precision::Single),
            Some(name) if is(name, "FP16") => precision = Some(Precision::Half),
            Some(name) if is(name, "BF16") => precision = Some(Precision::Brain),
            Some(_) => return Err(Error::Rejected("invalid FPHA type")),
            None => return Err(Error::Arity),
        }
        options = &rest[1..];
    }
    Ok(Update::Set {
        value: parse(text, precision)?,
        must_exist,
    })
}

fn insert(index: Option<i64>, texts: &[&[u8]]) -> Result<Update> {
    let mut array = Vec::new();
    let mut open = Open::new(&mut array, flat::ARRAY);
    for text in texts {
        open.add_element();
        array.extend_from_slice(&parse(text, None)?);
    }
    open.close(&mut array);
    Ok(Update::Insert { index, array })
}

fn pop<'a>(args: &[&'a [u8]], format: Format) -> Result<Write<'a>> {
    let index = match args {
        [] | [_] => -1,
        [_, index] => integer(index)?,
        _ => return Err(Error::Arity),
    };
    let path = first_path(args)?;
    if path.is_legacy && format != Format::Text {
        return Err(Error::Rejected(
            "Legacy paths are supported only with FORMAT STRINGS",
        ));
    }
    Ok(Write {
        path,
        update: Update::Pop { index, format },
    })
}
