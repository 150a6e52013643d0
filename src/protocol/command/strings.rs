//! Lists of strings as fields of operations: arguments of a request, or a part of the log.
//!
//! ```text
//! in the log: their number, then each as a string
//! ```

use std::fmt;

use super::binary::{Malformed, Reader, put_number, put_string};
use super::field::{Field, Line};
use crate::wire::request::Args;

/// Any number of strings.
#[derive(Clone, Copy)]
pub struct Strings<'a>(Source<'a>);

#[derive(Clone, Copy)]
enum Source<'a> {
    Args(Args<'a>),
    Log { count: usize, bytes: &'a [u8] },
}

impl<'a> Strings<'a> {
    /// Number of strings.
    pub fn len(self) -> usize {
        match self.0 {
            Source::Args(args) => args.len(),
            Source::Log { count, .. } => count,
        }
    }

    /// Whether there are none.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Whether they were decoded from a log or a message.
    pub fn is_decoded(self) -> bool {
        matches!(self.0, Source::Log { .. })
    }

    /// The strings in order.
    #[inline]
    pub fn iter(self) -> impl Iterator<Item = &'a [u8]> {
        let mut rest = self.0;
        std::iter::from_fn(move || match &mut rest {
            Source::Args(args) => {
                let first = args.get(0)?;
                *args = args.skip(1);
                Some(first)
            }
            Source::Log { bytes, .. } => {
                let mut reader = Reader::new(bytes);
                let first = reader.string().ok()?;
                *bytes = reader.rest();
                Some(first)
            }
        })
    }

    /// The strings in pairs: fields and values, scores and members.
    #[inline]
    pub fn pairs(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let mut all = self.iter();
        std::iter::from_fn(move || Some((all.next()?, all.next()?)))
    }
}

impl<'a> From<Args<'a>> for Strings<'a> {
    fn from(args: Args<'a>) -> Self {
        Strings(Source::Args(args))
    }
}

impl fmt::Debug for Strings<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl PartialEq for Strings<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<'a> Field<'a> for Strings<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        put_number(self.len() as u64, out);
        self.iter().for_each(|string| put_string(string, out));
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let count = reader.number()?;
        if count > reader.left() as u64 {
            return Err(Malformed::Truncated);
        }
        let mut end = *reader;
        for _ in 0..count {
            end.string()?;
        }
        let bytes = reader.bytes((reader.left() - end.left()) as u64)?;
        Ok(Strings(Source::Log {
            count: count as usize,
            bytes,
        }))
    }

    fn describe(&self, line: &mut Line) {
        self.iter().for_each(|string| line.argument(string));
    }
}

/// Names of hash fields, which follow their number in a command.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Fields<'a>(pub Strings<'a>);

/// Hash fields and values, which follow the number of fields in a command.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct FieldPairs<'a>(pub Strings<'a>);

/// Strings of which `$width` belong to each field.
macro_rules! counted_fields {
    ($type:ident, $width:literal) => {
        impl<'a> Field<'a> for $type<'a> {
            fn encode(&self, out: &mut Vec<u8>) {
                self.0.encode(out);
            }

            fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
                Strings::decode(reader).map($type)
            }

            fn describe(&self, line: &mut Line) {
                line.word("FIELDS");
                line.number(self.0.len() / $width);
                self.0.describe(line);
            }
        }
    };
}

counted_fields! { Fields, 1 }
counted_fields! { FieldPairs, 2 }
