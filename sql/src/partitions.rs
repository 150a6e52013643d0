//! Columns that follow from the paths of files: partitions such as `year=2025/`, and `filename`.

use datafusion::arrow::datatypes::{DataType, Field};
use marline_reader::chooser::{Chooser, Circumstances};
use marline_reader::meaning::Meaning;
use marline_reader::options::{Format, Options};
use marline_reader::profile::Profile;
use marline_reader::values::{self, Notation, Order, Precision, Width};

use crate::files::Found;
use crate::schema::fold;
use crate::source::Source;
use crate::syntax::mentions::Mentions;

/// The name of the column with the path.
pub const FILENAME: &str = "filename";
/// The values with which Hive, Spark and DuckDB write a partition for NULL.
const NULLS: [&str; 3] = ["__HIVE_DEFAULT_PARTITION__", "NULL", ""];

/// Columns with one value for each file.
pub struct Constants {
    pub fields: Vec<Field>,
    pub meanings: Vec<Meaning>,
    /// For each file, its values as Arrow parses them.
    pub values: Vec<Vec<Option<String>>>,
}

impl Constants {
    /// The columns besides `fields`, which the files have themselves. `is_declared`: a partition is a column only if
    /// the query names it.
    pub fn new(
        files: &[Found],
        source: &Source,
        mentions: &Mentions,
        fields: &[Field],
        is_declared: bool,
    ) -> Constants {
        let mut constants = Constants {
            fields: Vec::new(),
            meanings: Vec::new(),
            values: vec![Vec::new(); files.len()],
        };
        let mut add = |name: &str, values: Vec<Option<String>>, data_type: DataType| {
            if !fields
                .iter()
                .chain(&constants.fields)
                .any(|it| fold(it.name()) == fold(name))
            {
                constants.meanings.push(meaning(name, &values, &data_type));
                constants.fields.push(Field::new(name, data_type, true));
                constants
                    .values
                    .iter_mut()
                    .zip(values)
                    .for_each(|(all, value)| all.push(value));
            }
        };
        let partitions: Vec<_> = files.iter().map(|it| partitions(&it.name)).collect();
        let mut seen = std::collections::HashSet::new();
        for (name, _) in partitions.iter().flatten().filter(|it| seen.insert(&it.0)) {
            if source
                .has_partitions
                .unwrap_or(!is_declared || mentions.is_named(name))
            {
                let value = |all: &Vec<(String, String)>| {
                    all.iter().find(|it| it.0 == *name).map(|it| it.1.clone())
                };
                let values: Vec<_> = partitions
                    .iter()
                    .map(|it| value(it).filter(|it| !NULLS.contains(&it.as_str())))
                    .collect();
                let data_type = data_type(&values);
                add(name, values, data_type);
            }
        }
        if source.has_filename.unwrap_or(mentions.is_named(FILENAME)) {
            add(
                FILENAME,
                files.iter().map(|it| Some(it.name.clone())).collect(),
                DataType::Utf8,
            );
        }
        constants
    }
}

/// Names and values of the directories of a path, without their percent-encoding.
fn partitions(path: &str) -> Vec<(String, String)> {
    let directories = path.rsplit_once('/').map_or("", |it| it.0).split('/');
    let decode = |text: &str| {
        let text = text.replace('+', "%2B").replace('&', "%26");
        url::form_urlencoded::parse(text.as_bytes())
            .next()
            .map(|(name, value)| (name.into(), value.into()))
    };
    directories
        .filter(|it| it.find('=').is_some_and(|at| at > 0))
        .filter_map(decode)
        .collect()
}

fn data_type(texts: &[Option<String>]) -> DataType {
    let is_integer = |text: &String| {
        let number = values::number(text, Notation::Plain).filter(|it| it.text == text.as_str());
        number.is_some_and(|it| it.width == Width::Integer && !it.is_code)
    };
    let is_date = |text: &String| {
        values::is_iso(text)
            && values::moment(text, Order::Evident, &[]).is_some_and(|it| it.1 == Precision::Day)
    };
    match (
        texts.iter().flatten().all(is_integer),
        texts.iter().flatten().all(is_date),
    ) {
        (true, false) => DataType::Int64,
        (false, true) => DataType::Date32,
        _ => DataType::Utf8,
    }
}

/// Texts of digits, as in `month=01`, have the meaning of such strings in JSON.
fn meaning(name: &str, texts: &[Option<String>], data_type: &DataType) -> Meaning {
    let texts = texts.iter().flatten();
    if !data_type.is_string()
        || !texts
            .clone()
            .flat_map(|it| it.bytes())
            .all(|it| it.is_ascii_digit())
    {
        return Meaning::Plain;
    }
    let (options, mut profile) = (Options::default(), Profile::default());
    texts.for_each(|it| profile.add_text(&options, 0, it));
    let files = Circumstances {
        name: name.to_owned(),
        format: Format::Json,
        delimiters: Vec::new(),
        sampled: 0,
    };
    Chooser::new(&options, files, &[])
        .detect(name, &profile)
        .meaning
}
