//! Arrays of one dimension, as text such as `{1,"a b",NULL}` and in binary.

use bytes::{Buf, BufMut};
use datafusion::common::{Result, exec_datafusion_err};
use marline_reader::records::excerpt;

/// The elements in a text.
///
/// # Errors
/// It is no array of one dimension.
pub fn parse(text: &str) -> Result<Vec<Option<String>>> {
    elements(text).ok_or_else(|| {
        exec_datafusion_err!(
            "{} is no array of one dimension, such as {{1,2}}",
            excerpt(text)
        )
    })
}

fn elements(text: &str) -> Option<Vec<Option<String>>> {
    let mut rest = text.trim().strip_prefix('{')?.strip_suffix('}')?.trim();
    let mut all = Vec::new();
    while !rest.is_empty() {
        if !all.is_empty() {
            rest = rest.strip_prefix(',')?.trim_start();
        }
        if let Some(quoted) = rest.strip_prefix('"') {
            let (mut letters, mut element) = (quoted.chars(), String::new());
            while let Some(letter) = Some(letters.next()?).filter(|it| *it != '"') {
                element.push(if letter == '\\' {
                    letters.next()?
                } else {
                    letter
                });
            }
            all.push(Some(element));
            rest = letters.as_str().trim_start();
        } else {
            let element;
            (element, rest) =
                rest.split_at(rest.find([',', '{', '}', '"', '\\']).unwrap_or(rest.len()));
            let element = Some(element.trim()).filter(|it| !it.is_empty())?;
            all.push((!element.eq_ignore_ascii_case("null")).then(|| element.to_owned()));
        }
    }
    Some(all)
}

/// The text of an array.
pub fn write(elements: impl Iterator<Item = Option<impl AsRef<str>>>) -> String {
    let quote = |text: &str| {
        let is_special = |it: char| it.is_whitespace() || "{},\"\\".contains(it);
        match text.is_empty() || text.contains(is_special) || text.eq_ignore_ascii_case("null") {
            true => format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
            false => text.to_owned(),
        }
    };
    let all: Vec<_> = elements
        .map(|it| it.map_or("NULL".to_owned(), |it| quote(it.as_ref())))
        .collect();
    format!("{{{}}}", all.join(","))
}

/// Appends a value after its length, as in an array or a row.
pub fn put_value(value: Option<&[u8]>, out: &mut impl BufMut) {
    out.put_i32(value.map_or(-1, |it| it.len() as i32));
    out.put_slice(value.unwrap_or_default());
}

/// The reverse of [`put_value`], for all values in `bytes`.
pub fn values(mut bytes: &[u8]) -> Option<Vec<Option<&[u8]>>> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        all.push(match usize::try_from(bytes.try_get_i32().ok()?) {
            Ok(len) => Some(bytes.split_off(..len)?),
            Err(_) => None,
        });
    }
    Some(all)
}

/// The binary form of an array with elements of the type `kind`.
pub fn encode(kind: u32, elements: &[Option<Vec<u8>>]) -> Vec<u8> {
    let dimension = [elements.len() as u32, 1]
        .into_iter()
        .filter(|_| !elements.is_empty());
    let head = [
        (!elements.is_empty()).into(),
        elements.contains(&None).into(),
        kind,
    ];
    let mut bytes = head
        .into_iter()
        .chain(dimension)
        .flat_map(u32::to_be_bytes)
        .collect();
    elements
        .iter()
        .for_each(|it| put_value(it.as_deref(), &mut bytes));
    bytes
}

/// The reverse of [`encode`].
pub fn decode(mut bytes: &[u8]) -> Option<Vec<Option<&[u8]>>> {
    match bytes.try_get_i32().ok()? {
        0 => Some(Vec::new()),
        1 => values(bytes.get(16..)?),
        _ => None,
    }
}
