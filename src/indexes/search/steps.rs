//! The steps of FT.AGGREGATE and FT.HYBRID, as their arguments have them.
//!
//! As in Redis, SORTBY and LIMIT between two groupings form one step, at the place of the first one.

use super::error::{Error, Result, at_most, shown};
use super::limits::{DEPTH_MAX, FIELDS_MAX};
use super::loading::{self, Wanted, bare};
use super::words::{Words, bad};

/// The rows of a sort without a limit.
const SORTED_ROWS: usize = 10;

/// SORTBY and LIMIT.
#[derive(Default)]
pub(super) struct Arrangement<'a> {
    /// The names, and whether each descends.
    pub(super) keys: Vec<(&'a [u8], bool)>,
    pub(super) offset: usize,
    pub(super) count: usize,
}

pub(super) struct Reduction<'a> {
    pub(super) function: &'a [u8],
    pub(super) arguments: Words<'a>,
    pub(super) name: Vec<u8>,
}

pub(super) enum Step<'a> {
    Load(Vec<Wanted<'a>>),
    LoadAll,
    /// An expression, and the name of its column.
    Apply(&'a [u8], &'a [u8]),
    Filter(&'a [u8]),
    Group(Vec<&'a [u8]>, Vec<Reduction<'a>>),
    Arrange(Arrangement<'a>),
}

#[derive(Default)]
pub(super) struct Steps<'a>(pub(super) Vec<Step<'a>>);

fn property<'a>(option: &str, word: &'a [u8]) -> Result<&'a [u8]> {
    let name = shown(word);
    word.strip_prefix(b"@").ok_or_else(|| {
        bad(
            option,
            &format!("Unknown property `{name}`. Did you mean `@{name}`?"),
        )
    })
}

fn group<'a>(words: &mut Words<'a>) -> Result<Step<'a>> {
    let keys = words
        .counted("GROUPBY")?
        .0
        .iter()
        .map(|it| property("GROUPBY", it));
    let (keys, mut reductions) = (keys.collect::<Result<Vec<_>>>()?, Vec::new());
    while let Some(function) = words.after("REDUCE")? {
        let arguments = words.counted("REDUCE")?;
        let listed = Vec::from_iter(arguments.0.iter().map(|it| bare(it))).join(&b',');
        let generated = [b"__generated_alias", function, &listed]
            .concat()
            .to_ascii_lowercase();
        reductions.push(Reduction {
            function,
            arguments,
            name: words.after("AS")?.map_or(generated, Vec::from),
        });
    }
    at_most(
        "The number of columns",
        keys.len() + reductions.len(),
        FIELDS_MAX,
    )?;
    Ok(Step::Group(keys, reductions))
}

impl<'a> Steps<'a> {
    /// Parses the arguments of a step. Returns false if the option is none.
    pub(super) fn parse(&mut self, option: &str, words: &mut Words<'a>) -> Result<bool> {
        match option {
            "LOAD" if words.has("*") => self.0.push(Step::LoadAll),
            "LOAD" => self
                .0
                .push(Step::Load(loading::wanted(words.counted(option)?, bare)?)),
            "APPLY" => {
                let text = words.word(option)?;
                self.0
                    .push(Step::Apply(text, words.after("AS")?.unwrap_or(text)));
            }
            "FILTER" => self.0.push(Step::Filter(words.word(option)?)),
            "GROUPBY" => self.0.push(group(words)?),
            "SORTBY" => self.sort(words)?,
            "LIMIT" => {
                let arrangement = self.arrangement();
                (arrangement.offset, arrangement.count) =
                    (words.number(option)?, words.number(option)?);
            }
            _ => return Ok(false),
        }
        at_most("The number of steps", self.0.len(), DEPTH_MAX).and(Ok(true))
    }

    fn sort(&mut self, words: &mut Words<'a>) -> Result<()> {
        let (arrangement, mut keys) = (self.arrangement(), words.counted("SORTBY")?);
        if !arrangement.keys.is_empty() {
            return Err(Error::arguments(
                "Multiple SORTBY steps are not allowed. Sort multiple fields in a single step",
            ));
        }
        at_most("The number of sort keys", keys.0.len(), FIELDS_MAX)?;
        while let Some(word) = keys.take() {
            arrangement.keys.push((
                property("SORTBY", word)?,
                !keys.has("ASC") && keys.has("DESC"),
            ));
        }
        if words.has("MAX")
            && let count @ 1.. = words.number("MAX")?
        {
            arrangement.count = count;
        }
        Ok(())
    }

    /// That after the last grouping, which is added if necessary.
    pub(super) fn arrangement(&mut self) -> &mut Arrangement<'a> {
        let last = self
            .0
            .iter()
            .rfind(|it| matches!(it, Step::Group(..) | Step::Arrange(_)));
        if !matches!(last, Some(Step::Arrange(_))) {
            self.0.push(Step::Arrange(Arrangement {
                count: SORTED_ROWS,
                ..Arrangement::default()
            }));
        }
        let last = self.0.iter_mut().rev().find_map(|step| match step {
            Step::Arrange(arrangement) => Some(arrangement),
            _ => None,
        });
        last.expect("it exists or was added")
    }
}
