//! Files with the way to read them: a pattern in quotes, or a call of `read_csv`, `read_json` or `read_parquet`.
//!
//! The options have the names that DuckDB gives them.

use datafusion::common::{Result, plan_datafusion_err, plan_err};
use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, FunctionArg, FunctionArgExpr, Ident};
use marline_reader::input;
use marline_reader::options::{Format, Options, Shape, Treatment};
use marline_reader::values::Notation;

const FILE_OPTIONS: &str = "columns, filename, hive_partitioning, union_by_name";
const TEXT_OPTIONS: &str = "types, all_varchar, encoding, nullstr, decimal_separator, dateformat, \
    timestampformat, ignore_errors, sample_size";
const CSV_OPTIONS: &str = "delim, quote, escape, comment, header, names, row_names, skip, units, totals, \
    null_padding, skip_empty_rows";

/// See the module. `None`: detected.
#[derive(Debug, Clone, Default)]
pub struct Source {
    pub patterns: Vec<String>,
    /// Whether the files are Parquet, whatever their names.
    pub is_parquet: bool,
    pub options: Options,
    /// All columns, as `(name type, ...)`.
    pub columns: Option<String>,
    /// Some columns, in the same form.
    pub types: Option<String>,
    /// Whether columns without a declared type are text.
    pub is_all_text: bool,
    pub has_filename: Option<bool>,
    pub has_partitions: Option<bool>,
    /// Whether files with different columns are an error.
    pub needs_equal_columns: bool,
    /// Rows of each file that decide the types at first.
    pub sample_rows: Option<u64>,
}

impl Source {
    /// The files that match a pattern, without options.
    pub fn of_pattern(pattern: &str) -> Source {
        Source {
            patterns: vec![pattern.to_owned()],
            ..Source::default()
        }
    }

    /// The source that a call of a table function denotes; `None`: it is another function.
    ///
    /// # Errors
    /// An argument is invalid.
    pub fn of_call(function: &str, arguments: &[FunctionArg]) -> Result<Option<Source>> {
        let mut source = Source::default();
        match function {
            "read_csv" | "read_csv_auto" => source.options.format = Some(Format::Csv),
            "read_json" | "read_json_auto" | "read_ndjson" | "read_ndjson_auto" => {
                source.options.format = Some(Format::Json)
            }
            "read_lines" => source.options.format = Some(Format::Lines),
            "read_parquet" => source.is_parquet = true,
            _ => return Ok(None),
        }
        let usage = || plan_datafusion_err!("usage: {function}('files' [, option=value ...])");
        let [
            FunctionArg::Unnamed(FunctionArgExpr::Expr(files)),
            options @ ..,
        ] = arguments
        else {
            return Err(usage());
        };
        source.patterns = texts(files).filter(|it| !it.is_empty()).ok_or_else(usage)?;
        for option in options {
            let (name, value) = name_and_value(option).ok_or_else(usage)?;
            let name = name.value.to_ascii_lowercase();
            let result = source.set(&name, value);
            match result {
                Some(Ok(())) => {}
                Some(Err(expected)) => {
                    return plan_err!(
                        "the option {name} of {function} must be {expected}, not {value}"
                    );
                }
                None => {
                    let others = match source.options.format {
                        Some(Format::Csv) => format!("{CSV_OPTIONS}, {TEXT_OPTIONS}, "),
                        Some(Format::Json) => format!("format, {TEXT_OPTIONS}, "),
                        Some(Format::Lines) => "encoding, ".to_owned(),
                        None => String::new(),
                    };
                    return plan_err!(
                        "{function} has no option {name}, only {others}{FILE_OPTIONS}"
                    );
                }
            }
        }
        Ok(Some(source))
    }

    /// Sets an option. `None`: the format does not have it. The error is what the value should be.
    fn set(&mut self, name: &str, value: &Expr) -> Option<Result<(), &'static str>> {
        let format = self.options.format;
        let (is_csv, is_json) = (format == Some(Format::Csv), format == Some(Format::Json));
        let (options, is_typed) = (&mut self.options, is_csv || is_json);
        let flag = boolean(value).ok_or("true or false");
        let list = texts(value).ok_or("a text or a list of texts");
        let types = columns(value).ok_or("like {'name': 'VARCHAR'}");
        let byte = character(value).ok_or("one character of ASCII");
        let treatment = choice(
            value,
            &[("keep", Treatment::Keep), ("skip", Treatment::Skip)],
        )
        .ok_or("'keep' or 'skip'");
        Some(match name {
            "columns" if format != Some(Format::Lines) => types.map(|it| self.columns = Some(it)),
            "filename" => flag.map(|it| self.has_filename = Some(it)),
            "hive_partitioning" => flag.map(|it| self.has_partitions = Some(it)),
            "union_by_name" => flag.map(|it| self.needs_equal_columns = !it),
            "encoding" if format.is_some() => encoding(value)
                .map(|it| options.encoding = Some(it))
                .ok_or("an encoding such as 'windows-1252'"),
            "types" | "dtypes" | "column_types" if is_typed => {
                types.map(|it| self.types = Some(it))
            }
            "all_varchar" if is_typed => flag.map(|it| self.is_all_text = it),
            "nullstr" if is_typed => list.map(|it| options.missing = Some(it)),
            "dateformat" | "date_format" | "timestampformat" | "timestamp_format" if is_typed => {
                list.map(|it| options.date_formats.extend(it))
            }
            "decimal_separator" if is_typed => {
                choice(value, &[(".", Notation::Point), (",", Notation::Comma)])
                    .map(|it| options.notation = Some(it))
                    .ok_or("'.' or ','")
            }
            "ignore_errors" if is_typed => flag.map(|it| options.ignores_errors = it),
            "auto_detect" if is_typed => flag.ok().filter(|it| *it).map(drop).ok_or("true"),
            "sample_size" if is_typed => {
                let rows = integer(value)
                    .filter(|it| *it > 0 || *it == -1)
                    .map(i64::cast_unsigned);
                rows.map(|it| self.sample_rows = Some(it))
                    .ok_or("a number of rows, or -1 for all")
            }
            "format" if is_json => {
                let shapes = [
                    ("auto", None),
                    ("array", Some(Shape::Array)),
                    ("newline_delimited", Some(Shape::Lines)),
                    ("unstructured", Some(Shape::Values)),
                ];
                choice(value, &shapes)
                    .map(|it| options.shape = it)
                    .ok_or("'array', 'newline_delimited' or 'unstructured'")
            }
            _ if !is_csv => return None,
            "delim" | "sep" | "delimiter" => byte
                .and_then(|it| {
                    if it == 0 {
                        Err("one character of ASCII")
                    } else {
                        Ok(it)
                    }
                })
                .map(|it| options.delimiter = Some(it)),
            "quote" => byte.map(|it| options.quote = Some(it)),
            "escape" => byte.map(|it| options.escape = Some(it)),
            "comment" => byte.map(|it| options.comment = Some(it).filter(|it| *it != 0)),
            "header" => flag.map(|it| options.header = Some(it)),
            "row_names" => flag.map(|it| options.has_row_names = Some(it)),
            "names" | "column_names" => list.map(|it| options.names = it),
            "skip" => integer(value)
                .and_then(|it| u64::try_from(it).ok())
                .map(|it| options.skip = Some(it))
                .ok_or("a number of lines"),
            "units" => treatment.map(|it| options.units = Some(it)),
            "totals" => treatment.map(|it| options.totals = Some(it)),
            "null_padding" => flag.map(|it| options.pads_rows = it),
            "skip_empty_rows" => flag.map(|it| options.keeps_empty_rows = !it),
            _ => return None,
        })
    }
}

fn name_and_value(argument: &FunctionArg) -> Option<(&Ident, &Expr)> {
    match argument {
        FunctionArg::Named {
            name,
            arg: FunctionArgExpr::Expr(value),
            ..
        } => Some((name, value)),
        FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::BinaryOp {
            left,
            op: BinaryOperator::Eq,
            right,
        })) => match &**left {
            Expr::Identifier(name) => Some((name, right)),
            _ => None,
        },
        _ => None,
    }
}

/// The value of a string literal.
pub fn text(value: &Expr) -> Option<String> {
    match value {
        Expr::Value(value) => value.value.clone().into_string(),
        _ => None,
    }
}

fn texts(value: &Expr) -> Option<Vec<String>> {
    match value {
        Expr::Array(array) => array.elem.iter().map(text).collect(),
        _ => Some(vec![text(value)?]),
    }
}

fn integer(value: &Expr) -> Option<i64> {
    value.to_string().parse().ok()
}

fn boolean(value: &Expr) -> Option<bool> {
    match value
        .to_string()
        .trim_matches('\'')
        .to_ascii_lowercase()
        .as_str()
    {
        "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

/// A character, or 0 for the empty text.
fn character(value: &Expr) -> Option<u8> {
    match text(value)?.as_bytes() {
        b"" => Some(0),
        b"\\t" => Some(b'\t'),
        [byte] if !matches!(byte, b'\r' | b'\n') => Some(*byte),
        _ => None,
    }
}

fn choice<T: Copy>(value: &Expr, choices: &[(&str, T)]) -> Option<T> {
    let text = text(value)?;
    choices
        .iter()
        .find(|it| it.0.eq_ignore_ascii_case(&text))
        .map(|it| it.1)
}

fn encoding(value: &Expr) -> Option<String> {
    input::encoding_for_label(&text(value)?).map(|it| it.name().to_owned())
}

/// `{'name': 'TYPE', ...}` as `("name" TYPE, ...)`.
fn columns(value: &Expr) -> Option<String> {
    let Expr::Dictionary(fields) = value else {
        return None;
    };
    let mut all = Vec::new();
    for field in fields {
        all.push(format!(
            "\"{}\" {}",
            field.key.value.replace('"', "\"\""),
            text(&field.value)?
        ));
    }
    Some(format!("({})", all.join(", ")))
}
