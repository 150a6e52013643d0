//! Search indexes as the commands that create them, and their conversion from the state of RediSearch in a dump.
//!
//! ```text
//! state   count, index …
//! index   name, flags, count, field …, rule, [stop words], [synonyms], timeout, aliases
//! field   name, [path], type, flags, sort position, the options of its type
//! rule    HASH or JSON, prefixes, [filter], [language field], [score field], [payload field], score, language
//! ```
//!
//! | version | written by | difference |
//! |---|---|---|
//! | 23 | Redis Stack 7.2 and 7.4 | |
//! | 24 | Redis 8.0 | the rule ends with `INDEXALL` |
//! | 25, 26 | Redis 8.2 to 8.8 | vectors have no capacity, graphs have an epsilon; `SVS-VAMANA` |
//! | 27 | later releases | `HNSW` ends with `RERANK`, which concerns only indexes on a disk |
//!
//! The commands also have the options that Marline lacks: the target refuses those by name.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::value::Part;
use crate::wire::number::parse_u64;
use crate::wire::request::{Args, OwnedArgs};

/// The name of RediSearch's state in a dump.
pub(super) const REDISEARCH: &str = "ft_index0";
const VERSIONS: RangeInclusive<u16> = 23..=27;

/// Flags of an index.
const HAS_STOP_WORDS: u64 = 0x8;
const MANY_TEXT_FIELDS: u64 = 0x80;
const HAS_SYNONYMS: u64 = 0x100;
const TEMPORARY: u64 = 0x200;
/// Options of an index that clear a flag.
const OMISSIONS: [(u64, &str); 4] = [
    (0x1, "NOOFFSETS"),
    (0x40, "NOHL"),
    (0x2, "NOFIELDS"),
    (0x10, "NOFREQS"),
];
/// Flags of a field, in an order that Redis accepts.
const FIELD_OPTIONS: [(u64, &str); 8] = [
    (0x2, "NOSTEM"),
    (0x8, "PHONETIC dm:en"),
    (0x40, "WITHSUFFIXTRIE"),
    (0x100, "INDEXEMPTY"),
    (0x200, "INDEXMISSING"),
    (0x1, "SORTABLE"),
    (0x21, "UNF"),
    (0x4, "NOINDEX"),
];
/// Words in the order of their codes.
const LANGUAGES: &str = "english arabic basque catalan chinese danish dutch finnish french german greek hindi hungarian \
    italian indonesian irish lithuanian nepali norwegian portuguese romanian russian spanish swedish tamil turkish \
    armenian serbian yiddish tagalog malay";
const ELEMENTS: &str = "FLOAT32 FLOAT64 BFLOAT16 FLOAT16 INT8 UINT8";
const METRICS: &str = "L2 IP COSINE";

/// The definition of a search index.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Index {
    /// Number of its database.
    pub db: u8,
    /// Its name.
    pub name: Vec<u8>,
    /// `FT.CREATE`, then any `FT.ALTER`.
    pub commands: Vec<OwnedArgs>,
    /// Its further names.
    pub aliases: Vec<Vec<u8>>,
    /// Whether the source has synonyms for it, which the commands lack.
    pub has_synonyms: bool,
}

impl Index {
    /// The indexes that these `FT.CREATE`, `FT.ALTER` and `FT.ALIASADD` of a node define, each in its database.
    pub fn of_commands(commands: impl IntoIterator<Item = (u8, OwnedArgs)>) -> Vec<Index> {
        let mut all: BTreeMap<_, Index> = BTreeMap::new();
        for (db, command) in commands {
            let word = |at| command.args().get(at).unwrap_or_default().to_vec();
            let is_alias = word(0) == b"FT.ALIASADD";
            let name = word(1 + usize::from(is_alias));
            let index = all.entry((db, name.clone())).or_default();
            (index.db, index.name) = (db, name);
            match is_alias {
                true => index.aliases.push(word(1)),
                false => index.commands.push(with_initial_scan(command.args())),
            }
        }
        all.into_values().collect()
    }

    /// How messages name it.
    pub fn label(&self) -> String {
        match (self.name.escape_ascii(), self.db) {
            (name, 0) => format!("index \"{name}\""),
            (name, db) => format!("index \"{name}\" of database {db}"),
        }
    }
}

/// A definition without `SKIPINITIALSCAN`: a node ignores it, but Redis would leave out the copied keys.
fn with_initial_scan(command: Args<'_>) -> OwnedArgs {
    let (mut kept, mut operands) = (OwnedArgs::default(), 2);
    for (at, word) in command.iter().enumerate() {
        let count = || command.get(at + 1).and_then(parse_u64).unwrap_or(0);
        operands = match word.to_ascii_uppercase().as_slice() {
            _ if operands > 0 => operands - 1,
            b"SKIPINITIALSCAN" => continue,
            b"SCHEMA" => u64::MAX,
            b"PREFIX" | b"STOPWORDS" => count().saturating_add(1),
            option => option.ends_with(b"_FIELD").into(),
        };
        kept.push(word);
    }
    kept
}

/// The indexes in the state of RediSearch.
///
/// # Errors
/// The version or the contents are unknown: the text names what is lost.
pub(super) fn convert(version: u16, parts: &[Part]) -> Result<Vec<Index>, String> {
    let mut state = State { version, parts };
    let count = state.integer();
    let first = State { ..state }.text().unwrap_or_default().escape_ascii();
    let known = count.filter(|&it| it == 0 || VERSIONS.contains(&version));
    let all = known.and_then(|count| (0..count).map(|_| state.index()).collect());
    all.filter(|_| state.parts.is_empty()).ok_or_else(|| {
        let more = count.unwrap_or(0).saturating_sub(1);
        format!("index \"{first}\" and {more} more, in an unknown format of version {version}")
    })
}

/// The parts that are not read yet. Each method returns `None` if they have another form.
struct State<'p> {
    version: u16,
    parts: &'p [Part],
}

/// Appends the words of a text.
fn put(text: &str, out: &mut OwnedArgs) {
    text.split(' ').for_each(|word| out.push(word.as_bytes()));
}

fn put_list(option: &str, words: &[&[u8]], out: &mut OwnedArgs) {
    put(&format!("{option} {}", words.len()), out);
    words.iter().for_each(|word| out.push(word));
}

impl<'p> State<'p> {
    fn integer(&mut self) -> Option<u64> {
        match self.parts.split_off_first()? {
            Part::Integer(value) => Some(*value),
            _ => None,
        }
    }

    fn skip_integers(&mut self, count: usize) -> Option<()> {
        (0..count).try_for_each(|_| self.integer().map(drop))
    }

    fn double(&mut self) -> Option<f64> {
        match self.parts.split_off_first()? {
            Part::Double(value) => Some(*value),
            _ => None,
        }
    }

    fn bytes(&mut self) -> Option<&'p [u8]> {
        match self.parts.split_off_first()? {
            Part::String(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// A string that was saved with its terminator.
    fn text(&mut self) -> Option<&'p [u8]> {
        self.bytes()?.strip_suffix(b"\0")
    }

    /// The word of `words` whose position follows.
    fn coded(&mut self, words: &'static str) -> Option<&'static str> {
        words.split(' ').nth(self.integer()?.try_into().ok()?)
    }

    fn list<T>(&mut self, mut read: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.integer()?).map(|_| read(self)).collect()
    }

    fn index(&mut self) -> Option<Index> {
        let (name, flags) = (self.text()?, self.integer()?);
        let mut schema = OwnedArgs::from_iter([&b"SCHEMA"[..]]);
        self.list(|it| it.field(&mut schema))?;
        let mut command = OwnedArgs::from_iter([b"FT.CREATE", name]);
        self.rule(&mut command)?;
        for (_, option) in OMISSIONS.iter().filter(|it| flags & it.0 == 0) {
            put(option, &mut command);
        }
        if flags & MANY_TEXT_FIELDS != 0 {
            put("MAXTEXTFIELDS", &mut command);
        }
        if flags & HAS_STOP_WORDS != 0 {
            put_list("STOPWORDS", &self.list(State::bytes)?, &mut command);
        }
        let term = |it: &mut Self| it.bytes().and_then(|_| it.list(State::bytes));
        let has_synonyms = flags & HAS_SYNONYMS != 0 && !self.list(term)?.is_empty();
        let timeout_ms = self.integer()?;
        if flags & TEMPORARY != 0 {
            put(&format!("TEMPORARY {}", timeout_ms / 1000), &mut command);
        }
        schema.args().iter().for_each(|word| command.push(word));
        Some(Index {
            db: 0,
            name: name.to_vec(),
            commands: vec![command],
            aliases: self.list(|it| it.text().map(Vec::from))?,
            has_synonyms,
        })
    }

    fn rule(&mut self, out: &mut OwnedArgs) -> Option<()> {
        out.push(b"ON");
        out.push(self.text()?);
        put_list("PREFIX", &self.list(State::text)?, out);
        for option in ["FILTER", "LANGUAGE_FIELD", "SCORE_FIELD", "PAYLOAD_FIELD"] {
            if self.integer()? != 0 {
                put(option, out);
                out.push(self.text()?);
            }
        }
        let (score, language) = (self.double()?, self.coded(LANGUAGES)?);
        put(&format!("SCORE {score} LANGUAGE {language}"), out);
        if self.version >= 24 && self.integer()? != 0 {
            put("INDEXALL ENABLE", out);
        }
        Some(())
    }

    fn field(&mut self, out: &mut OwnedArgs) -> Option<()> {
        let name = self.text()?;
        if self.integer()? != 0 {
            out.push(self.text()?);
            out.push(b"AS");
        }
        out.push(name);
        let (kind, flags, _sort_position) = (self.integer()?, self.integer()?, self.integer()?);
        match kind {
            0x1 => {
                let (_bit, weight) = (self.integer()?, self.double()?);
                put(&format!("TEXT WEIGHT {weight}"), out);
            }
            0x2 => put("NUMERIC", out),
            0x4 => put("GEO", out),
            0x8 => {
                let (keeps_case, separator) = (self.integer()? & 1 != 0, self.bytes()?);
                put(
                    if keeps_case {
                        "TAG CASESENSITIVE"
                    } else {
                        "TAG"
                    },
                    out,
                );
                // The tags of JSON have none by default.
                if separator != b"\0" {
                    out.push(b"SEPARATOR");
                    out.push(separator);
                }
            }
            0x10 => put(&self.vector()?, out),
            0x20 => put(&format!("GEOSHAPE {}", self.coded("FLAT SPHERICAL")?), out),
            _ => return None,
        }
        for (_, option) in FIELD_OPTIONS.iter().filter(|it| flags & it.0 == it.0) {
            put(option, out);
        }
        Some(())
    }

    /// The type of a vector field with its options.
    fn vector(&mut self) -> Option<String> {
        // A graph is within a tiered index, which has a threshold.
        let (_bytes, outer) = (self.integer()?, self.integer()?);
        let (inner, threshold) = match outer {
            2 => (self.integer()?, self.integer()?),
            _ => (0, 0),
        };
        let (element, dimensions) = (self.coded(ELEMENTS)?, self.integer()?);
        let (metric, _has_several) = (self.coded(METRICS)?, self.integer()?);
        let mut options = vec![format!(
            "TYPE {element} DIM {dimensions} DISTANCE_METRIC {metric}"
        )];
        let capacities = usize::from(self.version < 25);
        let algorithm = match (outer, inner) {
            (0, _) => self.skip_integers(2 * capacities).map(|()| "FLAT")?,
            (2, 1) => {
                self.skip_integers(capacities)?;
                self.tuning(&["M", "EF_CONSTRUCTION", "EF_RUNTIME"], &mut options)?;
                self.skip_integers((self.version >= 27).into())?;
                "HNSW"
            }
            (2, 3) => {
                let compression = match self.integer()? {
                    0 => None,
                    1 | 8 => Some("LVQ8"),
                    4 => Some("LVQ4"),
                    0x404 => Some("LVQ4x4"),
                    0x804 => Some("LVQ4x8"),
                    0x1_0804 => Some("LeanVec4x8"),
                    0x1_0808 => Some("LeanVec8x8"),
                    _ => return None,
                };
                options.extend(
                    compression
                        .map(|it| format!("COMPRESSION {it} TRAINING_THRESHOLD {threshold}")),
                );
                let names = [
                    "GRAPH_MAX_DEGREE",
                    "CONSTRUCTION_WINDOW_SIZE",
                    "REDUCE",
                    "SEARCH_WINDOW_SIZE",
                ];
                self.tuning(&names, &mut options)?;
                "SVS-VAMANA"
            }
            _ => return None,
        };
        let options = options.join(" ");
        let count = options.split(' ').count();
        Some(format!("VECTOR {algorithm} {count} {options}"))
    }

    /// Adds the integers of a graph with these names, and its epsilon. A zero stands for the default.
    fn tuning(&mut self, names: &[&str], options: &mut Vec<String>) -> Option<()> {
        for name in names {
            let value = self.integer()?;
            options.extend((value > 0).then(|| format!("{name} {value}")));
        }
        if self.version >= 25 {
            let epsilon = self.double()?;
            options.extend((epsilon > 0.0).then(|| format!("EPSILON {epsilon}")));
        }
        Some(())
    }
}
