//! The definition of an index: which keys are its documents, and their fields.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use frostem::Algorithm;
use twox_hash::XxHash3_64;

use super::error::{Error, Result, at_most, shown};
use super::expression::Expression;
use super::limits::{FIELDS_MAX, TEXT_FIELDS_MAX};
use super::schema::{Field, Mask, Type};
use super::synonyms::Synonyms;
use super::text::{self, STOP_WORDS};
use super::tokenizer::Tokenizer;
use super::words::{Words, keyword};
use crate::command::binary::{put_number, put_string};
use crate::json::path::Path;
use crate::wire::rdb::index::{KEEP_DOCUMENTS, SKIP_SCAN};
use crate::wire::request::OwnedArgs;

/// The options without an argument that FT.INFO reports, in its order.
///
/// Postings keep their fields and positions despite NOFIELDS and NOOFFSETS. Otherwise a query would match the words of
/// other fields, and a phrase any order of its words.
pub(super) const OPTIONS: [&str; 6] = [
    "NOFREQS",
    "NOFIELDS",
    "NOOFFSETS",
    "NOHL",
    "MAXTEXTFIELDS",
    KEEP_DOCUMENTS,
];

/// Each shard has each definition, so these are shared.
static DEFAULT_STOP_WORDS: LazyLock<Arc<BTreeSet<Vec<u8>>>> =
    LazyLock::new(|| Arc::new(STOP_WORDS.split(' ').map(Vec::from).collect()));

/// The condition that a key must meet.
#[derive(Clone)]
pub(super) struct Filter {
    pub(super) text: Vec<u8>,
    pub(super) expression: Expression,
    /// The names of its columns.
    pub(super) names: Vec<Vec<u8>>,
}

/// What FT.CREATE, FT.ALTER and FT.SYNUPDATE have defined.
#[derive(Clone)]
pub struct Definition {
    /// The name of the index.
    pub name: Vec<u8>,
    /// Whether it has JSON documents, and not hashes.
    pub is_json: bool,
    /// What its keys begin with: at least one, which may be empty.
    pub prefixes: Vec<Vec<u8>>,
    /// FT.CREATE, and each FT.ALTER. They decide on the content of segments.
    pub commands: Vec<OwnedArgs>,
    /// Its synonyms.
    pub synonyms: Synonyms,
    pub(super) fields: Vec<Field>,
    pub(super) filter: Option<Filter>,
    pub(super) language: Algorithm,
    pub(super) score: f64,
    pub(super) language_field: Option<Vec<u8>>,
    pub(super) score_field: Option<Vec<u8>>,
    pub(super) payload_field: Option<Vec<u8>>,
    pub(super) stop_words: Arc<BTreeSet<Vec<u8>>>,
    pub(super) tokenizer: Tokenizer,
    /// The keywords of its options.
    options: BTreeSet<String>,
}

impl Filter {
    fn parse(text: &[u8]) -> Result<Filter> {
        let mut names: Vec<Vec<u8>> = Vec::new();
        let expression = Expression::parse(text, &mut |name| {
            let at = names
                .iter()
                .position(|it| it == name)
                .unwrap_or(names.len());
            names.resize(names.len().max(at + 1), name.to_vec());
            at_most("The number of columns", at, FIELDS_MAX)
        })?;
        Ok(Filter {
            text: text.to_vec(),
            expression,
            names,
        })
    }
}

impl Definition {
    /// Parses the words of FT.CREATE after the name.
    pub(super) fn parse(name: &[u8], mut words: Words<'_>) -> Result<Definition> {
        let mut definition = Definition {
            name: name.to_vec(),
            is_json: false,
            prefixes: Vec::new(),
            commands: Vec::new(),
            fields: Vec::new(),
            filter: None,
            language: Algorithm::English,
            score: 1.0,
            language_field: None,
            score_field: None,
            payload_field: None,
            stop_words: Arc::clone(&DEFAULT_STOP_WORDS),
            tokenizer: Tokenizer::Ascii,
            synonyms: Synonyms::default(),
            options: BTreeSet::new(),
        };
        while !words.has("SCHEMA") {
            definition.parse_option(&mut words)?;
        }
        if definition.has("STOPWORDS") {
            let terms = (definition.stop_words.iter()).map(|it| definition.tokenizer.fold(it));
            definition.stop_words = Arc::new(terms.collect());
        }
        if at_most(
            "The number of prefixes",
            definition.prefixes.len(),
            FIELDS_MAX,
        )? == 0
        {
            definition.prefixes.push(Vec::new());
        }
        definition.add_fields(words)?;
        Ok(definition)
    }

    fn parse_option(&mut self, words: &mut Words<'_>) -> Result<()> {
        let word = words
            .take()
            .ok_or_else(|| Error::arguments("No schema found"))?;
        let option = &keyword(word)[..];
        match option {
            "ON" => self.is_json = words.one_of(option, &["HASH", "JSON"])? == "JSON",
            "PREFIX" => {
                self.prefixes = words
                    .counted(option)?
                    .0
                    .iter()
                    .map(|it| it.to_vec())
                    .collect();
            }
            "FILTER" => self.filter = Some(Filter::parse(words.word(option)?)?),
            "LANGUAGE" => self.language = text::language(words.word(option)?)?,
            "SCORE" => self.score = words.within(option, 0.0..=1.0)?,
            "LANGUAGE_FIELD" => self.language_field = Some(words.word(option)?.to_vec()),
            "SCORE_FIELD" => self.score_field = Some(words.word(option)?.to_vec()),
            "PAYLOAD_FIELD" => self.payload_field = Some(words.word(option)?.to_vec()),
            "STOPWORDS" => {
                let all = words.counted(option)?.0.iter().map(|it| it.to_vec());
                self.stop_words = Arc::new(all.collect());
            }
            "TOKENIZER" => {
                self.tokenizer = match words.one_of(option, &["ASCII", "UNICODE"])? {
                    "ASCII" => Tokenizer::Ascii,
                    _ => Tokenizer::Unicode,
                };
            }
            // Each segment lists its documents anyway.
            "INDEXALL" => {
                _ = self
                    .options
                    .insert(words.one_of(option, &["ENABLE", "DISABLE"])?.to_owned());
            }
            "NOOFFSETS" => _ = self.options.insert("NOHL".to_owned()),
            // That is its name in the log.
            SKIP_SCAN => _ = self.options.insert(KEEP_DOCUMENTS.to_owned()),
            "TEMPORARY" => return Err(Error::unsupported(option)),
            _ if OPTIONS.contains(&option) => {}
            _ => return Err(Error::unknown(word)),
        }
        self.options.insert(option.to_owned());
        Ok(())
    }

    /// Parses fields until the end of the words.
    pub(super) fn add_fields(&mut self, mut words: Words<'_>) -> Result<()> {
        loop {
            let texts = self.mask(|_| true).count_ones() as usize;
            let field = Field::parse(&mut words, self.is_json, texts as u8)?;
            at_most(
                "The number of TEXT fields",
                texts + usize::from(field.kind.name() == "TEXT"),
                TEXT_FIELDS_MAX,
            )?;
            at_most("The number of fields", self.fields.len() + 1, FIELDS_MAX)?;
            let name = shown(&field.name);
            if self.field(&field.name).is_some() {
                return Err(Error::new(
                    "QUERY_BAD",
                    format_args!("Duplicate field in schema - {name}"),
                ));
            }
            if self.is_json
                && let Err(error) = Path::parse(&field.identifier)
            {
                return Err(Error::new(
                    "PATH_BAD",
                    format_args!("Invalid JSONPath in attribute '{name}': {error}"),
                ));
            }
            self.fields.push(field);
            if words.0.is_empty() {
                return Ok(());
            }
        }
    }

    /// Parses the words of FT.SYNUPDATE after the name.
    pub(super) fn with_synonyms(mut self, mut words: Words<'_>) -> Result<Definition> {
        let id = words.word("FT.SYNUPDATE")?;
        // The logs of earlier releases may have it.
        words.has(SKIP_SCAN);
        let terms = words.0.iter().map(|it| self.tokenizer.fold(it));
        self.synonyms.add(id, terms).and(Ok(self))
    }

    /// The commands that create it, with its synonyms.
    pub fn all_commands(&self) -> impl Iterator<Item = OwnedArgs> {
        let own = self.commands.iter().cloned();
        own.chain(self.synonyms.commands(&self.name))
    }

    /// A hash of the commands that have defined it. It is the same on all replicas, and in all releases.
    pub fn fingerprint(&self) -> u64 {
        let mut bytes = Vec::new();
        for command in self.commands.iter().map(OwnedArgs::args) {
            put_number(command.len() as u64, &mut bytes);
            command.iter().for_each(|it| put_string(it, &mut bytes));
        }
        XxHash3_64::oneshot(&bytes) ^ self.synonyms.hash
    }

    /// Whether a key has one of its prefixes.
    pub fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|it| key.starts_with(it))
    }

    /// Whether its segments read vectors from the documents, which therefore cannot be cold.
    pub fn needs_hot_documents(&self) -> bool {
        let is_shared = |it: &Field| matches!(&it.kind, Type::Vector(space) if space.is_shared());
        !self.is_json && self.fields.iter().any(is_shared)
    }

    pub(super) fn has(&self, option: &str) -> bool {
        self.options.contains(option)
    }

    /// The field with a name, and its position.
    pub(super) fn field(&self, name: &[u8]) -> Option<(usize, &Field)> {
        self.fields.iter().enumerate().find(|it| it.1.name == name)
    }

    /// The text fields that pass a test.
    pub(super) fn mask(&self, test: impl Fn(&Field) -> bool) -> Mask {
        self.fields
            .iter()
            .filter(|it| test(it))
            .fold(0, |mask, it| mask | it.mask())
    }

    /// Whether replies leave out this field of a hash.
    pub(super) fn hides(&self, field: &[u8]) -> bool {
        [&self.language_field, &self.score_field, &self.payload_field]
            .iter()
            .any(|it| it.as_deref() == Some(field))
    }
}
