//! Converts an index of valkey-search from the reply of `FT.INFO`. Its state in a snapshot is not read.

use crate::wire::decode::Value;
use crate::wire::rdb::index::Index;
use crate::wire::request::OwnedArgs;

/// The name of the module's state in a snapshot.
pub(super) const STATE: &str = "Vk-Search";

/// The options that Marline lacks: their names in `FT.INFO` and in `FT.CREATE`, and their defaults.
const ABSENT: [(&str, &str, &[u8]); 2] = [
    (
        "punctuation",
        "PUNCTUATION",
        br#",.<>{}[]"':;!@#$%^&*()-+=~/\|?"#,
    ),
    ("min_stem_size", "MINSTEMSIZE", b"4"),
];

fn word(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Simple(text) | Value::Bulk(text) | Value::Double(text) => Some(text.clone()),
        Value::Int(number) => Some(number.to_string().into()),
        _ => None,
    }
}

/// An array in the reply. Most have names and values in turn.
#[derive(Clone, Copy)]
struct List<'v>(&'v [Value]);

impl<'v> List<'v> {
    fn of(value: &'v Value) -> Option<List<'v>> {
        match value {
            Value::Array(items) => Some(List(items)),
            _ => None,
        }
    }

    fn get(self, name: &str) -> Option<&'v Value> {
        self.0
            .chunks(2)
            .find(|it| word(&it[0]).is_some_and(|it| it.eq_ignore_ascii_case(name.as_bytes())))?
            .get(1)
    }

    fn list(self, name: &str) -> Option<List<'v>> {
        List::of(self.get(name)?)
    }

    fn word(self, name: &str) -> Option<Vec<u8>> {
        word(self.get(name)?)
    }

    /// The words of some options, each with its name in `FT.INFO`, as far as they have a value.
    fn options(self, all: &[(&str, &str)]) -> Vec<Vec<u8>> {
        let pairs = all.iter().filter_map(|&(option, name)| {
            Some([option.into(), self.word(name).filter(|it| !it.is_empty())?])
        });
        pairs.flatten().collect()
    }

    /// A keyword, the number of the items, and these.
    fn counted(self, keyword: &str) -> impl Iterator<Item = Vec<u8>> {
        [keyword.into(), self.0.len().to_string().into()]
            .into_iter()
            .chain(self.0.iter().filter_map(word))
    }
}

/// The index that a reply describes, and those of its options that are left out; `None` if the reply has another form.
pub(super) fn convert(db: u8, reply: &Value) -> Option<(Index, Vec<&'static str>)> {
    let info = List::of(reply)?;
    let (name, rule) = (info.word("index_name")?, info.list("index_definition")?);
    let mut words = vec![
        "FT.CREATE".into(),
        name.clone(),
        "ON".into(),
        rule.word("key_type")?,
    ];
    let prefixes = rule.list("prefixes")?;
    words.extend(
        prefixes
            .counted("PREFIX")
            .filter(|_| !prefixes.0.is_empty()),
    );
    words.extend(rule.options(&[("SCORE", "default_score"), ("SCORE_FIELD", "score_field")]));
    words.extend(info.options(&[("LANGUAGE", "language")]));
    words.extend(
        info.word("with_offsets")
            .filter(|it| it == b"0")
            .map(|_| "NOOFFSETS".into()),
    );
    words.extend(
        info.list("stop_words")
            .into_iter()
            .flat_map(|it| it.counted("STOPWORDS")),
    );
    words.push("SCHEMA".into());
    for attribute in info.list("attributes")?.0 {
        words.extend(field(List::of(attribute)?)?);
    }
    let commands = vec![OwnedArgs::from_iter(words.iter().map(Vec::as_slice))];
    let lost = ABSENT
        .iter()
        .filter(|(name, _, default)| info.word(name).is_some_and(|it| it != *default));
    Some((
        Index {
            db,
            name,
            commands,
            ..Index::default()
        },
        lost.map(|it| it.1).collect(),
    ))
}

fn field(field: List<'_>) -> Option<Vec<Vec<u8>>> {
    let mut words = vec![
        field.word("identifier")?,
        "AS".into(),
        field.word("attribute")?,
        field.word("type")?,
    ];
    words.extend(field.options(&[("SEPARATOR", "SEPARATOR"), ("WEIGHT", "WEIGHT")]));
    for name in ["CASESENSITIVE", "NO_STEM", "WITH_SUFFIX_TRIE"] {
        // Version 1.0 lists only the flags that are set, without a value.
        words.extend(
            field
                .word(name)
                .filter(|it| it != b"0")
                .map(|_| name.replace('_', "").into()),
        );
    }
    if words[3] == b"VECTOR" {
        // Version 1.1 has these options in the field itself.
        let space = field.list("index").unwrap_or(field);
        let algorithm = space.list("algorithm").unwrap_or(field);
        let mut own = space.options(&[
            ("TYPE", "data_type"),
            ("DIM", "dimensions"),
            ("DIM", "dim"),
            ("DISTANCE_METRIC", "distance_metric"),
        ]);
        own.extend(algorithm.options(&[
            ("M", "m"),
            ("EF_CONSTRUCTION", "ef_construction"),
            ("EF_RUNTIME", "ef_runtime"),
        ]));
        words.extend([
            algorithm.word("name").or(field.word("algorithm"))?,
            own.len().to_string().into(),
        ]);
        words.extend(own);
    }
    Some(words)
}
