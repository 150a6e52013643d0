//! The bytes of cells and errors in an [exchange](super::exchange).
//!
//! ```text
//! cell    0 null | 1 float | 2 string | 3 list of cells | 4 cell, reply
//! reply   0 nil | 1 float | 2 string | 3 array | 4 map | 5 integer | 6 boolean
//! error   its text as a string
//! ```

use super::cell::Cell;
use super::error::Error;
use crate::command::binary::{Malformed, Reader, put_number, put_string};
use crate::command::codec::{Encoded, unknown};
use crate::json::answer::Answer;

/// The levels of a cell. An expanded document has the most: about 128.
const LEVELS_MAX: u8 = 160;

fn put_text(text: &[u8], out: &mut Vec<u8>) {
    out.push(2);
    put_string(text, out);
}

fn put_answer(answer: &Answer, out: &mut Vec<u8>) {
    match answer {
        Answer::Nil => out.push(0),
        Answer::Double(value) => (1u8, *value).put(out),
        Answer::Simple(text) => put_text(text.as_bytes(), out),
        Answer::Bulk(text) => put_text(text, out),
        Answer::Array(all) | Answer::Map(all) => {
            out.push(if matches!(answer, Answer::Array(_)) {
                3
            } else {
                4
            });
            put_number(all.len() as u64, out);
            all.iter().for_each(|it| put_answer(it, out));
        }
        Answer::Integer(value) => (5u8, value.cast_unsigned()).put(out),
        Answer::Boolean(value) => (6u8, *value).put(out),
    }
}

fn take_list<T>(
    reader: &mut Reader<'_>,
    levels: u8,
    take: fn(&mut Reader<'_>, u8) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    (0..reader.number()?)
        .map(|_| take(reader, levels - 1))
        .collect()
}

fn take_answer(reader: &mut Reader<'_>, levels: u8) -> Result<Answer, Malformed> {
    Ok(match reader.byte()? {
        0 => Answer::Nil,
        1 => Answer::Double(f64::take(reader)?),
        2 => Answer::Bulk(reader.string()?.to_vec()),
        3 if levels > 0 => Answer::Array(take_list(reader, levels, take_answer)?),
        4 if levels > 0 => match take_list(reader, levels, take_answer)? {
            all if all.len() % 2 == 0 => Answer::Map(all),
            _ => return Err(Malformed::Truncated),
        },
        5 => Answer::Integer(reader.fixed()?.cast_signed()),
        6 => Answer::Boolean(reader.code()?),
        code => return Err(unknown("a reply", code)),
    })
}

fn take_cell(reader: &mut Reader<'_>, levels: u8) -> Result<Cell, Malformed> {
    Ok(match reader.byte()? {
        0 => Cell::Null,
        1 => Cell::Number(f64::take(reader)?),
        2 => Cell::Text(reader.string()?.to_vec()),
        3 if levels > 0 => Cell::List(take_list(reader, levels, take_cell)?),
        4 if levels > 0 => Cell::Matches(Box::new((
            take_cell(reader, 0)?,
            take_answer(reader, levels - 1)?,
        ))),
        code => return Err(unknown("a cell", code)),
    })
}

impl Encoded for Cell {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Cell::Null => out.push(0),
            Cell::Number(value) => (1u8, *value).put(out),
            Cell::Text(text) => put_text(text, out),
            Cell::List(all) => {
                out.push(3);
                all.put(out);
            }
            Cell::Matches(both) => {
                out.push(4);
                both.0.put(out);
                put_answer(&both.1, out);
            }
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Cell, Malformed> {
        take_cell(reader, LEVELS_MAX)
    }
}

impl Encoded for Error {
    fn put(&self, out: &mut Vec<u8>) {
        put_string(self.0.as_bytes(), out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Error, Malformed> {
        match reader.string()? {
            [] => Err(Malformed::Truncated),
            text => Ok(Error(String::from_utf8_lossy(text).into_owned().into())),
        }
    }
}
