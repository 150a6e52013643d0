//! Search indexes as the commands that create them, and their conversion from the state of RediSearch in a dump.
//!
//! ```text
//! state   count, index …
//! index   name, flags, count, field …, rule, [stop words], [synonyms], timeout, aliases
//! synonyms  count, and for each word: the word, count, ids of groups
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

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::value::Part;
use crate::wire::request::{Args, OwnedArgs};

/// The name of RediSearch's state in a dump.
pub(super) const REDISEARCH: &str = "ft_index0";
/// The name of its dictionaries there.
pub(super) const DICTIONARIES: &str = "scdtype00";
/// The command with which a cluster records the shards without documents. It means nothing in another one.
pub const VACANCY: &str = "FT._VACANT";
/// The option of Redis with which a definition does not apply to the existing keys. Nodes refuse it: each start
/// derives an index from the keys, and cannot distinguish the earlier ones from the later ones.
pub const SKIP_SCAN: &str = "SKIPINITIALSCAN";
/// The option of FT.CREATE with which an index refuses to delete its documents.
///
/// The log has it as [`SKIP_SCAN`]. Releases up to 0.14.0 have ignored and stored that, so their indexes with it have
/// keys that were meant to stay outside, and need the same protection.
pub const KEEP_DOCUMENTS: &str = "KEEPDOCS";
/// The words that one command adds to a dictionary or a group of synonyms.
const WORDS_PER_COMMAND: usize = 1_000;
const VERSIONS: RangeInclusive<u16> = 23..=27;

/// Flags of an index.
const HAS_STOP_WORDS: u64 = 0x8;
const MANY_TEXT_FIELDS: u64 = 0x80;
const HAS_SYNONYMS: u64 = 0x100;
const TEMPORARY: u64 = 0x200;
const HAS_SKIPPED_SCAN: u64 = 0x1000;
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

/// The definition of a search index, or a dictionary.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Index {
    /// Number of its database.
    pub db: u8,
    /// Its name.
    pub name: Vec<u8>,
    /// `FT.CREATE`, then any `FT.ALTER`; or each `FT.DICTADD`.
    pub commands: Vec<OwnedArgs>,
    /// Its further names.
    pub aliases: Vec<Vec<u8>>,
    /// Each `FT.SYNUPDATE`.
    pub synonyms: Vec<OwnedArgs>,
}

impl Index {
    /// The indexes and dictionaries that the commands of a node's catalogs define, each in its database.
    pub fn of_commands(commands: impl IntoIterator<Item = (u8, OwnedArgs)>) -> Vec<Index> {
        let mut all: BTreeMap<_, Index> = BTreeMap::new();
        for (db, command) in commands {
            let word = |at| command.args().get(at).unwrap_or_default().to_vec();
            let verb = word(0);
            if verb == VACANCY.as_bytes() {
                continue;
            }
            let name = word(1 + usize::from(verb == b"FT.ALIASADD"));
            let index = all
                .entry((db, verb == b"FT.DICTADD", name.clone()))
                .or_default();
            (index.db, index.name) = (db, name);
            match &verb[..] {
                b"FT.ALIASADD" => index.aliases.push(word(1)),
                b"FT.SYNUPDATE" => index.synonyms.push(command),
                b"FT.DICTADD" => index.commands.push(command),
                _ => index.commands.push(with_scan(command.args())),
            }
        }
        all.into_values().collect()
    }

    /// Whether it is a dictionary.
    pub fn is_dictionary(&self) -> bool {
        (self.commands.first()).is_some_and(|it| it.args().at(0) == b"FT.DICTADD")
    }

    /// How messages name it.
    pub fn label(&self) -> String {
        let kind = if self.is_dictionary() {
            "dictionary"
        } else {
            "index"
        };
        match (self.name.escape_ascii(), self.db) {
            (name, 0) => format!("{kind} \"{name}\""),
            (name, db) => format!("{kind} \"{name}\" of database {db}"),
        }
    }
}

/// The keywords of the options of FT.CREATE or FT.ALTER before its schema, with their positions.
pub fn options<'a>(
    words: impl Iterator<Item = &'a [u8]>,
) -> impl Iterator<Item = (usize, &'a [u8])> {
    let mut rest = words.enumerate().skip(2);
    std::iter::from_fn(move || {
        let (at, word) = rest.next()?;
        let operands = match word.to_ascii_uppercase().as_slice() {
            b"SCHEMA" => return None,
            // A definition also accepts `01` and `+1`.
            b"PREFIX" | b"STOPWORDS" => str::from_utf8(rest.next()?.1).ok()?.parse().ok()?,
            b"FILTER" => 1,
            option => option.ends_with(b"_FIELD").into(),
        };
        rest.by_ref().take(operands).for_each(drop);
        Some((at, word))
    })
    .fuse()
}

/// Such a command without an option, which has so many operands.
pub fn without_option(command: Args<'_>, name: &str, operands: usize) -> OwnedArgs {
    let own = options(command.iter()).filter(|it| is(it.1, name));
    let dropped = BTreeSet::from_iter(own.flat_map(|(at, _)| at..=at + operands));
    let kept = command
        .iter()
        .enumerate()
        .filter(|it| !dropped.contains(&it.0));
    kept.map(|it| it.1).collect()
}

/// Such a command with another name for an option.
pub fn with_option_renamed(command: Args<'_>, old: &str, new: &str) -> OwnedArgs {
    let own = options(command.iter()).filter(|it| is(it.1, old));
    let renamed = BTreeSet::from_iter(own.map(|it| it.0));
    let words = command.iter().enumerate();
    words
        .map(|(at, word)| match renamed.contains(&at) {
            true => new.as_bytes(),
            false => word,
        })
        .collect()
}

/// Whether a command on an index has the option [`SKIP_SCAN`].
pub fn skips_scan(command: Args<'_>) -> bool {
    let is_option = |at| command.get(at).is_some_and(|it| is(it, SKIP_SCAN));
    match command.at(0) {
        verb if is(verb, "FT.CREATE") => options(command.iter()).any(|it| is(it.1, SKIP_SCAN)),
        verb if is(verb, "FT.ALTER") => is_option(2),
        // Twice is how `synonym_commands` adds that word itself.
        verb if is(verb, "FT.SYNUPDATE") => is_option(3) && !is_option(4),
        _ => false,
    }
}

/// The command that a node accepts in place of a stored or replicated one. If that [skips the scan](skips_scan), the
/// new one applies to all keys, and an index gets [`KEEP_DOCUMENTS`].
pub fn with_scan(command: Args<'_>) -> OwnedArgs {
    if !skips_scan(command) {
        return OwnedArgs::copy(command);
    }
    let at = match command.at(0) {
        verb if is(verb, "FT.ALTER") => 2,
        verb if is(verb, "FT.SYNUPDATE") => 3,
        _ => return with_option_renamed(command, SKIP_SCAN, KEEP_DOCUMENTS),
    };
    let before = command.take(at).iter();
    before.chain(command.skip(at + 1).iter()).collect()
}

fn is(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

/// The commands that add words to a dictionary.
pub fn dictionary_commands(name: &[u8], words: &[&[u8]]) -> Vec<OwnedArgs> {
    let command = |words: &[&[u8]]| [b"FT.DICTADD", name].iter().chain(words).copied().collect();
    words.chunks(WORDS_PER_COMMAND).map(command).collect()
}

/// The commands that add words to a group of synonyms.
pub fn synonym_commands(index: &[u8], group: &[u8], words: &[&[u8]]) -> Vec<OwnedArgs> {
    let command = |words: &[&[u8]]| {
        // The first word would be taken for that option.
        let option = words[..1].iter().filter(|it| is(it, SKIP_SCAN));
        let head = [b"FT.SYNUPDATE", index, group];
        head.iter().chain(option).chain(words).copied().collect()
    };
    words.chunks(WORDS_PER_COMMAND).map(command).collect()
}

/// One of these commands as a command for each of its words.
pub fn one_by_one(command: Args<'_>) -> Vec<OwnedArgs> {
    let (name, is_dictionary) = (command.at(1), command.at(0) == b"FT.DICTADD");
    let words = command.iter().skip(if is_dictionary { 2 } else { 3 });
    let of_word = |word| match is_dictionary {
        true => dictionary_commands(name, &[word]),
        false => synonym_commands(name, command.at(2), &[word]),
    };
    words.flat_map(of_word).collect()
}

/// The dictionaries in their state: a count, and for each its name, a count, and each word with a score.
///
/// # Errors
/// As [`convert`].
pub(super) fn convert_dictionaries(version: u16, parts: &[Part]) -> Result<Vec<Index>, String> {
    let mut state = State { version, parts };
    let all = state.list(|state| {
        let name = state.text()?;
        let words = state.list(|it| Some((it.text()?, it.double()?).0))?;
        Some(Index {
            name: name.to_vec(),
            commands: dictionary_commands(name, &words),
            ..Index::default()
        })
    });
    match all {
        // Earlier releases save an empty state before the keys.
        _ if parts.is_empty() => Ok(Vec::new()),
        Some(all) if state.parts.is_empty() => {
            Ok(all.into_iter().filter(Index::is_dictionary).collect())
        }
        _ => Err(format!(
            "the dictionaries, in an unknown format of version {version}"
        )),
    }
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
        if flags & HAS_SKIPPED_SCAN != 0 {
            put(KEEP_DOCUMENTS, &mut command);
        }
        if flags & HAS_STOP_WORDS != 0 {
            put_list("STOPWORDS", &self.list(State::bytes)?, &mut command);
        }
        let synonyms = match flags & HAS_SYNONYMS {
            0 => Vec::new(),
            _ => self.synonyms(name)?,
        };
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
            synonyms,
        })
    }

    fn synonyms(&mut self, index: &[u8]) -> Option<Vec<OwnedArgs>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (word, ids) in self.list(|it| Some((it.text()?, it.list(State::text)?)))? {
            ids.into_iter()
                .for_each(|id| groups.entry(id).or_default().push(word));
        }
        let all = groups
            .iter()
            .flat_map(|(id, words)| synonym_commands(index, id, words));
        Some(all.collect())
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
