//! The options that FT.SEARCH, FT.AGGREGATE and FT.HYBRID share.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use frostem::Algorithm;

use super::definition::Definition;
use super::dictionaries::Dictionaries;
use super::document::Form;
use super::error::{Error, LACKS_FIELD, Result, shown};
use super::manner::Manner;
use super::query::{Closeness, Kind, Node, Query};
use super::schema::Mask;
use super::scoring::{Scorer, Scoring};
use super::text;
use super::words::{Words, keyword};
use crate::command::codec::Key;

/// The keys of one reply that count as used.
const RETURNED_MAX: usize = 10_000;

/// `EXPANDER`: the terms that a word of a query finds besides itself.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Expander {
    SynonymsAndStems,
    Synonyms,
    Stems,
}

impl Expander {
    fn parse(option: &str, words: &mut Words<'_>) -> Result<Expander> {
        match words.one_of(option, &["DEFAULT", "SYNONYM", "SBSTEM", "PHONETIC"])? {
            "DEFAULT" => Ok(Expander::SynonymsAndStems),
            "SYNONYM" => Ok(Expander::Synonyms),
            "SBSTEM" => Ok(Expander::Stems),
            _ => Err(Error::unsupported("EXPANDER PHONETIC")),
        }
    }
}

pub(super) struct Options<'a> {
    pub(super) definition: &'a Definition,
    pub(super) is_resp3: bool,
    pub(super) dialect: u8,
    pub(super) parameters: BTreeMap<&'a [u8], &'a [u8]>,
    /// The language of stems; `None` with VERBATIM.
    pub(super) language: Option<Algorithm>,
    pub(super) expander: Expander,
    pub(super) ignores_accents: bool,
    pub(super) drops_stop_words: bool,
    pub(super) closeness: Closeness,
    /// INFIELDS.
    pub(super) fields: Mask,
    /// Further conditions: INKEYS, FILTER and GEOFILTER.
    pub(super) filters: Vec<Node>,
    pub(super) scoring: Scoring<'a>,
    pub(super) is_expanded: bool,
    pub(super) timeout_ms: Option<u64>,
    /// Whether the reply may lack the documents that the index has [omitted](super::part::Part::omitted).
    pub(super) allows_partial: bool,
    /// No options: the caller chooses these.
    pub(super) manner: &'a Manner,
    pub(super) dictionaries: Dictionaries,
    /// The keys of the reply so far, if the caller needs them.
    pub(super) returned: Option<RefCell<Vec<Key>>>,
    /// The number of the fields that all views have. FT.ALTER has added the others.
    pub(super) indexed_fields: Cell<usize>,
}

impl<'a> Options<'a> {
    pub(super) fn new(definition: &'a Definition, is_resp3: bool) -> Options<'a> {
        Options {
            definition,
            is_resp3,
            dialect: 1,
            parameters: BTreeMap::new(),
            language: Some(definition.language),
            expander: Expander::SynonymsAndStems,
            ignores_accents: false,
            drops_stop_words: true,
            closeness: Closeness::default(),
            fields: Mask::MAX,
            filters: Vec::new(),
            scoring: Scoring::default(),
            is_expanded: false,
            timeout_ms: None,
            allows_partial: false,
            manner: &Manner::Eager,
            dictionaries: Dictionaries::default(),
            returned: None,
            indexed_fields: Cell::new(usize::MAX),
        }
    }

    /// Parses the arguments of the option `word`.
    pub(super) fn parse(&mut self, word: &[u8], words: &mut Words<'a>) -> Result<()> {
        let option = &keyword(word)[..];
        match option {
            "DIALECT" => self.dialect = words.within(option, 1..=4)?,
            "PARAMS" => self.add_parameters(words.counted(option)?)?,
            "TIMEOUT" => self.timeout_ms = Some(words.number(option)?),
            "ALLOWPARTIAL" => self.allows_partial = true,
            "VERBATIM" => self.language = None,
            "LANGUAGE" => {
                self.language = self
                    .language
                    .and(Some(text::language(words.word(option)?)?));
            }
            "EXPANDER" => self.expander = Expander::parse(option, words)?,
            "IGNOREACCENTS" => self.ignores_accents = true,
            "NOSTOPWORDS" => self.drops_stop_words = false,
            "INORDER" => self.closeness.is_ordered = true,
            "SLOP" => self.closeness.slop = words.within(option, -1i32..)?.try_into().ok(),
            "INFIELDS" => match words.counted(option)?.0 {
                [] => self.fields = Mask::MAX,
                names => {
                    self.fields = self
                        .definition
                        .mask(|it| it.mask() > 0 && names.contains(&&it.name[..]));
                }
            },
            "INKEYS" => self.filters.push(
                Kind::Keys(
                    words
                        .counted(option)?
                        .0
                        .iter()
                        .map(|it| it.to_vec())
                        .collect(),
                )
                .into(),
            ),
            "SCORER" => self.scoring.scorer = Scorer::named(words.word(option)?)?,
            "BM25STD_TANH_FACTOR" => {
                self.scoring.tanh_factor = words.within(option, 1.0..=10_000.0)?;
            }
            "PAYLOAD" => self.scoring.payload = words.word(option)?,
            "FORMAT" => self.is_expanded = words.one_of(option, &["STRING", "EXPAND"])? == "EXPAND",
            // The total is always exact.
            "WITHCOUNT" | "WITHOUTCOUNT" => {}
            "HIGHLIGHT" | "SUMMARIZE" => {
                return Err(Error::arguments(format_args!("{option} needs FT.SEARCH")));
            }
            "EXPLAINSCORE" => return Err(Error::unsupported(option)),
            _ => return Err(Error::unknown(word)),
        }
        match self.is_expanded && !(self.is_resp3 && self.definition.is_json) {
            true => Err(Error::new(
                "VALUE_BAD",
                "EXPAND format is only supported with RESP3 and JSON",
            )),
            false => Ok(()),
        }
    }

    fn add_parameters(&mut self, words: Words<'a>) -> Result<()> {
        let (pairs, []) = words.0.as_chunks() else {
            return Err(Error::new(
                "ADD_ARGS",
                "Parameters must be specified in PARAM VALUE pairs",
            ));
        };
        match pairs
            .iter()
            .find(|[name, value]| self.parameters.insert(name, value).is_some())
        {
            Some([name, _]) => Err(Error::new(
                "ADD_ARGS",
                format_args!("Duplicate parameter `{}`", shown(name)),
            )),
            None => Ok(()),
        }
    }

    pub(super) fn parameter(&self, name: &[u8]) -> Result<&'a [u8]> {
        let error = || {
            Error::new(
                "PARAM_NOT_FOUND",
                format_args!("Parameter not found `{}`", shown(name)),
            )
        };
        self.parameters.get(name).copied().ok_or_else(error)
    }

    /// Checks that the views have a field.
    pub(super) fn require(&self, field: usize) -> Result<()> {
        match field < self.indexed_fields.get() {
            true => Ok(()),
            false => Err(LACKS_FIELD),
        }
    }

    /// The same for all fields of a query.
    pub(super) fn require_all(&self, query: &Query) -> Result<()> {
        let Some(new @ [_, ..]) = self.definition.fields.get(self.indexed_fields.get()..) else {
            return Ok(());
        };
        let new_texts = new.iter().fold(0, |mask, it| mask | it.mask());
        query.probes().try_for_each(|it| self.require(it.field))?;
        query.root.walk().try_for_each(|node| match node.kind {
            Kind::Term { tags: Some(at), .. }
            | Kind::Range(at, _)
            | Kind::Near(at, ..)
            | Kind::Missing(at) => self.require(at),
            Kind::Term { fields, .. } if fields & new_texts != 0 => Err(LACKS_FIELD),
            _ => Ok(()),
        })
    }

    /// Notes that the reply has a document.
    pub(super) fn note_returned(&self, key: &[u8]) {
        if let Some(mut all) = self.returned.as_ref().map(RefCell::borrow_mut)
            && all.len() < RETURNED_MAX
        {
            all.push(key.into());
        }
    }

    pub(super) fn form(&self) -> Form {
        match self.dialect {
            _ if self.is_expanded => Form::Expanded,
            ..=2 => Form::First,
            _ => Form::All,
        }
    }
}
