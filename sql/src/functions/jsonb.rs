//! PostgreSQL's functions of `jsonb`. A value is a text in one form, with sorted keys, so that it can be grouped.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use bigdecimal::{BigDecimal, ToPrimitive};
use datafusion::common::{Result, ScalarValue, exec_datafusion_err, exec_err};
use marline_reader::records::excerpt;
use serde_json::value::RawValue;

use super::rowwise::Type::{Boolean, Encoded, Float, Integer, Jsonb, Text, Texts};
use super::rowwise::{Function, Row, function, texts};

/// Levels of arrays and objects in a value.
const DEPTH_MAX: usize = 128;
/// The exponent of a number at most: all of its digits are written.
const EXPONENT_MAX: u64 = 1000;

/// The cast of a text.
pub const PARSE: Function = function("jsonb", &[Jsonb], Jsonb, |it| json(it, 0)?.result());
pub const ENCODE: Function = function("to_jsonb", &[Encoded], Jsonb, |it| json(it, 0)?.result());
/// `@>`
pub const CONTAINS: Function = function("jsonb_contains", &[Jsonb, Jsonb], Boolean, |it| {
    let (whole, part) = (json(it, 0)?, json(it, 1)?);
    let is_scalar = !matches!(part, Json::Array(_) | Json::Object(_));
    let is_element = is_scalar && matches!(&whole, Json::Array(all) if all.contains(&part));
    Ok((is_element || whole.contains(&part)).into())
});
/// `||`
pub const CONCAT: Function = function("jsonb_concat", &[Jsonb, Jsonb], Jsonb, |it| {
    let elements = |value: Json| match value {
        Json::Array(all) => all,
        other => vec![other],
    };
    match (json(it, 0)?, json(it, 1)?) {
        (Json::Object(one), Json::Object(other)) => {
            Json::Object(one.into_iter().chain(other).collect())
        }
        (one, other) => Json::Array([one, other].into_iter().flat_map(elements).collect()),
    }
    .result()
});
/// `-`
pub const DELETE: Function = function("jsonb_delete", &[Jsonb, Encoded], Jsonb, |it| {
    let mut value = json(it, 0)?;
    value.delete(&json(it, 1)?)?;
    value.result()
});
/// `?`
pub const HAS: Function = function("jsonb_exists", &[Jsonb, Text], Boolean, |it| {
    Ok(json(it, 0)?.has(it.text(1)).into())
});
/// `?|`
pub const HAS_ANY: Function = function("jsonb_exists_any", &[Jsonb, Texts], Boolean, |it| {
    Ok(has_each(it)?.contains(&true).into())
});
/// `?&`
pub const HAS_ALL: Function = function("jsonb_exists_all", &[Jsonb, Texts], Boolean, |it| {
    Ok((!has_each(it)?.contains(&false)).into())
});
/// `->`. A text finds only a key, and a number only an element.
pub const MEMBER: Function = function("jsonb member", &[Jsonb, Encoded], Jsonb, |it| {
    let mut whole = json(it, 0)?;
    let step = match (&whole, json(it, 1)?) {
        (Json::Object(_), step @ Json::String(_)) | (Json::Array(_), step @ Json::Number(_)) => {
            step.text()
        }
        _ => None,
    };
    Ok(ScalarValue::Utf8(
        whole.find(&[step]).map(|it| it.to_string()),
    ))
});
/// `#>`
pub const PATH: Function = function("jsonb path", &[Jsonb, Texts], Jsonb, |it| {
    Ok(ScalarValue::Utf8(
        json(it, 0)?.find(&it.texts(1)).map(|it| it.to_string()),
    ))
});
/// The result of `->>` for that of `->`.
pub const TEXT: Function = function("jsonb text", &[Jsonb], Text, |it| {
    Ok(ScalarValue::Utf8(json(it, 0)?.text()))
});

/// `=`. The texts of `1` and `1.0` differ.
pub const EQUALS: Function = function("jsonb_eq", &[Jsonb, Jsonb], Boolean, |it| {
    Ok((json(it, 0)? == json(it, 1)?).into())
});
/// The keys by which values are sorted before their texts: the rank of the type, and a number or a length.
pub const ORDER: [Function; 2] = [
    function("jsonb rank", &[Jsonb], Integer, |it| {
        let kind = json(it, 0)?.kind();
        let kinds = ["null", "string", "number", "boolean", "array", "object"];
        Ok((kinds.iter().take_while(|it| **it != kind).count() as i64).into())
    }),
    function("jsonb size", &[Jsonb], Float, |it| {
        Ok(ScalarValue::from(match json(it, 0)? {
            Json::Number(number) => number.to_f64().unwrap_or(f64::NAN),
            Json::Array(all) => all.len() as f64,
            Json::Object(all) => all.len() as f64,
            _ => 0.0,
        }))
    }),
];

/// All of these functions. Those with blanks in their names are parts of [macros](crate::syntax::macros).
pub const ALL: &[Function] = &[
    PARSE,
    EQUALS,
    ORDER[0],
    ORDER[1],
    ENCODE,
    CONTAINS,
    CONCAT,
    DELETE,
    function("jsonb_typeof", &[Jsonb], Text, |it| {
        Ok(json(it, 0)?.kind().into())
    }),
    function("jsonb_array_length", &[Jsonb], Integer, |it| {
        Ok((json(it, 0)?.array()?.len() as i64).into())
    }),
    HAS,
    HAS_ANY,
    HAS_ALL,
    function("jsonb_strip_nulls", &[Jsonb], Jsonb, |it| {
        json(it, 0)?.without_nulls().result()
    }),
    function("jsonb_pretty", &[Jsonb], Text, |it| {
        Ok(json(it, 0)?.write(Some(0)).into())
    }),
    function("jsonb_set", &[Jsonb, Texts, Jsonb], Jsonb, set).and(Boolean, 1),
    MEMBER,
    PATH,
    TEXT,
    function("jsonb elements", &[Jsonb], Texts, |it| {
        Ok(texts(
            json(it, 0)?.array()?.iter().map(|it| Some(it.to_string())),
        ))
    }),
    function("jsonb keys", &[Jsonb], Texts, |it| {
        Ok(texts(
            json(it, 0)?.object()?.into_keys().map(|it| Some(it.1)),
        ))
    }),
    function("jsonb values", &[Jsonb], Texts, |it| {
        Ok(texts(
            json(it, 0)?
                .object()?
                .values()
                .map(|it| Some(it.to_string())),
        ))
    }),
    function("jsonb array", &[Texts], Jsonb, |it| {
        Json::Array(parse_all(it)?).result()
    }),
    function("jsonb object", &[Texts], Jsonb, build_object),
];

/// The key of an object with its length: shorter keys come first.
type Key = (usize, String);

fn key(name: &str) -> Key {
    (name.len(), name.to_owned())
}

#[derive(PartialEq)]
enum Json {
    Null,
    Boolean(bool),
    Number(BigDecimal),
    String(String),
    Array(Vec<Json>),
    Object(BTreeMap<Key, Json>),
}

/// The form of a text of JSON as `jsonb`; `None` if it is invalid.
pub fn normalize(text: &str) -> Option<String> {
    Json::parse(text, 0).map(|it| it.to_string())
}

fn parse(text: &str) -> Result<Json> {
    Json::parse(text, 0).ok_or_else(|| {
        exec_datafusion_err!(
            "{} is no JSON, or has more than {DEPTH_MAX} levels",
            excerpt(text)
        )
    })
}

fn json(row: &Row, at: usize) -> Result<Json> {
    parse(row.text(at))
}

fn parse_all(row: &Row) -> Result<Vec<Json>> {
    row.texts(0)
        .iter()
        .map(|it| parse(it.as_deref().unwrap_or("null")))
        .collect()
}

fn has_each(row: &Row) -> Result<Vec<bool>> {
    let value = json(row, 0)?;
    Ok(row
        .texts(1)
        .iter()
        .flatten()
        .map(|it| value.has(it))
        .collect())
}

fn build_object(row: &Row) -> Result<ScalarValue> {
    let (mut all, mut object) = (parse_all(row)?.into_iter(), BTreeMap::new());
    while let Some(name) = all.next() {
        let (Some(name), Some(value)) = (name.text(), all.next()) else {
            return exec_err!("an object needs pairs of a key that is not NULL and a value");
        };
        object.insert(key(&name), value);
    }
    Json::Object(object).result()
}

fn set(row: &Row) -> Result<ScalarValue> {
    let (mut whole, path, new) = (json(row, 0)?, row.texts(1), json(row, 2)?);
    let creates = !row.has(3) || row.any(3)? == true.into();
    let Some((Some(last), parents)) = path.split_last() else {
        return whole.result();
    };
    match whole.find(&path) {
        Some(old) => *old = new,
        None => match (whole.find(parents).filter(|_| creates), last.parse::<i64>()) {
            (Some(Json::Object(all)), _) => drop(all.insert(key(last), new)),
            (Some(Json::Array(all)), Ok(at)) => all.insert(if at < 0 { 0 } else { all.len() }, new),
            (Some(Json::Array(_)), _) => {
                return exec_err!("jsonb_set: {} is no index", excerpt(last));
            }
            _ => {}
        },
    }
    whole.result()
}

/// The position of an index in an array; a negative one counts from the end.
fn position(index: &str, len: usize) -> Option<usize> {
    let index: isize = index.parse().ok()?;
    let start = if index < 0 { len } else { 0 };
    start.checked_add_signed(index).filter(|it| *it < len)
}

impl Json {
    /// Unlike `serde_json::Value`, this keeps all digits of a number.
    fn parse(text: &str, depth: usize) -> Option<Json> {
        let text = text.trim_ascii();
        let inner = |it: &RawValue| Json::parse(it.get(), depth + 1);
        Some(match text.bytes().next().filter(|_| depth <= DEPTH_MAX)? {
            b'{' => {
                let all: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
                Json::Object(
                    all.iter()
                        .map(|it| Some((key(it.0), inner(it.1)?)))
                        .collect::<Option<_>>()?,
                )
            }
            b'[' => {
                let all: Vec<&RawValue> = serde_json::from_str(text).ok()?;
                Json::Array(all.into_iter().map(inner).collect::<Option<_>>()?)
            }
            b'"' => Json::String(serde_json::from_str(text).ok()?),
            b't' | b'f' => Json::Boolean(text.parse().ok()?),
            _ if text == "null" => Json::Null,
            _ => {
                let number: BigDecimal = serde_json::from_str::<&RawValue>(text)
                    .ok()?
                    .get()
                    .parse()
                    .ok()?;
                (number.fractional_digit_count().unsigned_abs() <= EXPONENT_MAX)
                    .then_some(Json::Number(number))?
            }
        })
    }

    fn result(&self) -> Result<ScalarValue> {
        Ok(self.to_string().into())
    }

    fn kind(&self) -> &'static str {
        match self {
            Json::Null => "null",
            Json::Boolean(_) => "boolean",
            Json::Number(_) => "number",
            Json::String(_) => "string",
            Json::Array(_) => "array",
            Json::Object(_) => "object",
        }
    }

    /// The result of `->>`.
    fn text(self) -> Option<String> {
        match self {
            Json::Null => None,
            Json::String(text) => Some(text),
            other => Some(other.to_string()),
        }
    }

    fn array(self) -> Result<Vec<Json>> {
        match self {
            Json::Array(all) => Ok(all),
            other => exec_err!("{} is no array of JSON", excerpt(&other.to_string())),
        }
    }

    fn object(self) -> Result<BTreeMap<Key, Json>> {
        match self {
            Json::Object(all) => Ok(all),
            other => exec_err!("{} is no object of JSON", excerpt(&other.to_string())),
        }
    }

    fn find(&mut self, path: &[Option<String>]) -> Option<&mut Json> {
        path.iter().try_fold(self, |value, step| match value {
            Json::Object(all) => all.get_mut(&key(step.as_ref()?)),
            Json::Array(all) => position(step.as_ref()?, all.len()).map(|at| &mut all[at]),
            _ => None,
        })
    }

    fn has(&self, name: &str) -> bool {
        let is_name = |it: &Json| matches!(it, Json::String(text) if text == name);
        match self {
            Json::Object(all) => all.contains_key(&key(name)),
            Json::Array(all) => all.iter().any(is_name),
            _ => is_name(self),
        }
    }

    fn contains(&self, part: &Json) -> bool {
        match (self, part) {
            (Json::Object(all), Json::Object(some)) => some
                .iter()
                .all(|(name, part)| all.get(name).is_some_and(|it| it.contains(part))),
            (Json::Array(all), Json::Array(some)) => some
                .iter()
                .all(|part| all.iter().any(|it| it.contains(part))),
            _ => self == part,
        }
    }

    /// Removes a key, an index, or an array of keys.
    fn delete(&mut self, what: &Json) -> Result<()> {
        match (self, what) {
            (value, Json::Array(all)) => all.iter().try_for_each(|it| value.delete(it))?,
            (Json::Object(all), Json::String(name)) => drop(all.remove(&key(name))),
            (Json::Array(all), Json::String(_)) => all.retain(|it| it != what),
            (Json::Array(all), Json::Number(at)) => {
                drop(position(&at.to_string(), all.len()).map(|it| all.remove(it)))
            }
            (value, _) => {
                return exec_err!(
                    "a value of the JSON type {} cannot lose {what}",
                    value.kind()
                );
            }
        }
        Ok(())
    }

    fn without_nulls(self) -> Json {
        match self {
            Json::Array(all) => Json::Array(all.into_iter().map(Json::without_nulls).collect()),
            Json::Object(all) => {
                let kept = all.into_iter().filter(|it| it.1 != Json::Null);
                Json::Object(kept.map(|it| (it.0, it.1.without_nulls())).collect())
            }
            other => other,
        }
    }

    /// `level`: of the indentation; `None`: one line.
    fn write(&self, level: Option<usize>) -> String {
        let (inner, quote) = (level.map(|it| it + 1), |it: &str| {
            serde_json::json!(it).to_string()
        });
        let (open, parts, close): (_, Vec<_>, _) = match self {
            Json::Null => return "null".to_owned(),
            Json::Boolean(it) => return it.to_string(),
            Json::Number(it) => return it.to_plain_string(),
            Json::String(it) => return quote(it),
            Json::Array(all) => ('[', all.iter().map(|it| it.write(inner)).collect(), ']'),
            Json::Object(all) => {
                let pair =
                    |(name, it): (&Key, &Json)| format!("{}: {}", quote(&name.1), it.write(inner));
                ('{', all.iter().map(pair).collect(), '}')
            }
        };
        let Some(margin) = level.map(|it| "    ".repeat(it)) else {
            return format!("{open}{}{close}", parts.join(", "));
        };
        let lines: Vec<_> = parts
            .iter()
            .map(|it| format!("\n{margin}    {it}"))
            .collect();
        format!("{open}{}\n{margin}{close}", lines.join(","))
    }
}

impl Display for Json {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        out.write_str(&self.write(None))
    }
}
