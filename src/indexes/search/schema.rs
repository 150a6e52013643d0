//! A field of an index.

use super::error::{Error, Result, shown};
use super::text::lower;
use super::vector::Space;
use super::words::{Words, keyword};

/// The options of fields that have no argument, in the order of FT.INFO.
pub(super) const FLAGS: [&str; 8] = [
    "CASESENSITIVE",
    "SORTABLE",
    "UNF",
    "NOSTEM",
    "NOINDEX",
    "WITHSUFFIXTRIE",
    "INDEXEMPTY",
    "INDEXMISSING",
];

/// A position in [`FLAGS`].
#[derive(Clone, Copy)]
pub(super) enum Flag {
    CaseSensitive,
    Sortable,
    /// Its sort key keeps its case.
    Unnormalized,
    NoStem,
    NoIndex,
    /// Suffixes are found without it too.
    Suffixes,
    Empty,
    Missing,
}

/// A set of text fields, by their bits.
pub(super) type Mask = u128;

#[derive(Debug, Clone)]
pub(super) enum Type {
    Text { weight: f64, bit: u8 },
    Tag { separator: Option<u8> },
    Numeric,
    Geo,
    Vector(Space),
}

#[derive(Debug, Clone)]
pub(super) struct Field {
    /// The field of a hash, or a path.
    pub(super) identifier: Vec<u8>,
    /// Its name in queries.
    pub(super) name: Vec<u8>,
    pub(super) kind: Type,
    pub(super) flags: [bool; FLAGS.len()],
}

impl Type {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Type::Text { .. } => "TEXT",
            Type::Tag { .. } => "TAG",
            Type::Numeric => "NUMERIC",
            Type::Geo => "GEO",
            Type::Vector(_) => "VECTOR",
        }
    }

    fn flags(&self) -> &'static [Flag] {
        use Flag::{
            CaseSensitive, Empty, Missing, NoIndex, NoStem, Sortable, Suffixes, Unnormalized,
        };
        match self {
            Type::Text { .. } => &[
                NoStem,
                Suffixes,
                Empty,
                Missing,
                Sortable,
                Unnormalized,
                NoIndex,
            ],
            Type::Tag { .. } => &[
                CaseSensitive,
                Suffixes,
                Empty,
                Missing,
                Sortable,
                Unnormalized,
                NoIndex,
            ],
            Type::Numeric | Type::Geo => &[Missing, Sortable, Unnormalized, NoIndex],
            Type::Vector(_) => &[Missing],
        }
    }
}

impl Field {
    /// Parses the next field. `bit`: the number of text fields before it.
    pub(super) fn parse(words: &mut Words<'_>, is_json: bool, bit: u8) -> Result<Field> {
        let identifier = words.word("SCHEMA")?;
        let name = words.after("AS")?.unwrap_or(identifier);
        let invalid =
            |reason: &str| Error::arguments(format_args!("{reason} for field `{}`", shown(name)));
        let kind = match keyword(words.take().unwrap_or_default()).as_str() {
            "TEXT" => Type::Text { weight: 1.0, bit },
            "TAG" => Type::Tag {
                separator: (!is_json).then_some(b','),
            },
            "NUMERIC" => Type::Numeric,
            "GEO" => Type::Geo,
            "VECTOR" => Type::Vector(Space::parse(words)?),
            "GEOSHAPE" => return Err(Error::unsupported("GEOSHAPE")),
            _ => return Err(invalid("Invalid field type")),
        };
        let mut field = Field {
            identifier: identifier.to_vec(),
            name: name.to_vec(),
            kind,
            flags: [false; FLAGS.len()],
        };
        while field.parse_option(words)? {}
        if field.is(Flag::NoIndex) && field.is(Flag::Missing) {
            return Err(invalid("NOINDEX excludes INDEXMISSING"));
        }
        let keeps_case =
            is_json || field.is(Flag::CaseSensitive) || matches!(field.kind, Type::Numeric);
        field.flags[Flag::Unnormalized as usize] |= keeps_case && field.is(Flag::Sortable);
        Ok(field)
    }

    /// Returns false if the next word is no option of this field.
    fn parse_option(&mut self, words: &mut Words<'_>) -> Result<bool> {
        // The next field may have the name of an option, as in `title TEXT weight NUMERIC`.
        let second = words.0.get(1).map(|it| keyword(it)).unwrap_or_default();
        let is_field = ["AS", "TEXT", "TAG", "NUMERIC", "GEO", "VECTOR"].contains(&second.as_str());
        match &mut self.kind {
            Type::Text { weight, .. } if !is_field && words.has("WEIGHT") => {
                *weight = words.within("weight", 0.0..=f32::MAX.into())?;
            }
            Type::Text { .. } if !is_field && words.has("PHONETIC") => {
                return Err(Error::unsupported("PHONETIC"));
            }
            Type::Tag { separator } if !is_field && words.has("SEPARATOR") => {
                match words.word("SEPARATOR")? {
                    [byte] => *separator = Some(*byte),
                    _ => return Err(Error::arguments("Tag separator must be a single character")),
                }
            }
            kind => match kind
                .flags()
                .iter()
                .find(|&&it| words.has(FLAGS[it as usize]))
            {
                Some(&flag) => self.flags[flag as usize] = true,
                None => return Ok(false),
            },
        }
        Ok(true)
    }

    pub(super) fn is(&self, flag: Flag) -> bool {
        self.flags[flag as usize]
    }

    /// Its bit, if it has text.
    pub(super) fn mask(&self) -> Mask {
        match self.kind {
            Type::Text { bit, .. } => 1 << bit,
            _ => 0,
        }
    }

    /// A tag as its index has it.
    pub(super) fn tag(&self, text: &[u8]) -> Vec<u8> {
        if self.is(Flag::CaseSensitive) {
            text.to_vec()
        } else {
            lower(text)
        }
    }
}
