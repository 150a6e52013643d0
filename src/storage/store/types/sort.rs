//! SORT: the elements of a list, set or sorted set in another order, or what keys named by them hold.

use std::cmp::Ordering;

use crate::command::op::{Encoding, ValueType};
use crate::command::operands::Page;
use crate::command::parse::{as_c_string, double};
use crate::command::sort::{Pattern, Sort};
use crate::config::VALUE_BYTES_MAX;
use crate::pulse;
use crate::store::structures::collection::{Collection, View};
use crate::store::{Entry, WRONG_TYPE, working};
use crate::wire::reply::Reply;

const NOT_NUMBERS: &str = "ERR One or more scores can't be converted into double";
const TOO_LARGE: &str = "ERR the result of SORT is too large";
/// Values that all GET patterns may produce together.
const VALUES_MAX: usize = 1 << 25;

/// The result: elements, or what GET has found, `None` for absent keys.
pub type Sorted<'e> = Vec<Option<&'e [u8]>>;

/// Sorts. `lookup` finds a key at the time `at_ms`.
///
/// # Errors
/// The key has another type, a compared value is not a number, the result is too large, or the process lacks the
/// memory.
pub fn sorted<'e>(
    sort: &Sort<'_>,
    lookup: &dyn Fn(&[u8]) -> Option<Entry<'e>>,
    at_ms: u64,
) -> Result<Sorted<'e>, &'static str> {
    let Some(entry) = lookup(sort.key) else {
        return Ok(Vec::new());
    };
    let kind = entry.encoding.value_type();
    if !matches!(
        kind,
        ValueType::List | ValueType::Set | ValueType::SortedSet
    ) {
        return Err(WRONG_TYPE);
    }
    let view = View::of(entry);
    let page = match sort.by {
        Pattern::Constant if kind != ValueType::Set => in_present_order(view, sort.page)?,
        _ => {
            let all = in_order(view, sort, lookup, at_ms)?.into_iter();
            working::collect(all.skip(sort.page.offset).take(sort.page.limit))?
        }
    };
    if page.len() * sort.get.len() > VALUES_MAX {
        return Err(TOO_LARGE);
    }
    let values = |element| {
        sort.get
            .iter()
            .map(move |&it| value(it, element, lookup, at_ms))
    };
    match sort.get.is_empty() {
        true => working::collect(page.into_iter().map(Some)),
        false => working::collect(page.into_iter().flat_map(values)),
    }
}

/// The elements of a page in the order that they have in the collection.
fn in_present_order(view: View<'_>, page: Page) -> Result<Vec<&[u8]>, &'static str> {
    let len = view.len();
    let begin = page.offset.min(len);
    let end = begin.saturating_add(page.limit).min(len);
    let range = match page.is_reversed {
        true => len - end..len - begin,
        false => begin..end,
    };
    let mut found = working::collect(view.elements(range).map(|(element, _)| element))?;
    if page.is_reversed {
        found.reverse();
    }
    Ok(found)
}

/// All elements in the order of what BY names for them.
fn in_order<'e>(
    view: View<'e>,
    sort: &Sort<'_>,
    lookup: &dyn Fn(&[u8]) -> Option<Entry<'e>>,
    at_ms: u64,
) -> Result<Vec<&'e [u8]>, &'static str> {
    let is_reversed = sort.page.is_reversed;
    let elements = view.elements(0..view.len()).map(|(element, _)| element);
    let (by, is_alphabetical) = match sort.by {
        // The order of a set means nothing. Redis sorts it too if the result is stored or read by a script.
        Pattern::Constant => (Pattern::Element, true),
        by => (by, sort.is_alphabetical),
    };
    if is_alphabetical {
        let texts = elements.map(|it| (value(by, it, lookup, at_ms), it));
        return ordered(working::collect(texts)?, is_reversed, Ord::cmp);
    }
    // Elements with the same number are in the order of their bytes.
    let numbers = elements.map(|it| {
        let number = value(by, it, lookup, at_ms).map_or(Some(0.0), number)?;
        Some(((number, it), it))
    });
    let numbers = working::collect(numbers.map_while(|number| number))?;
    if numbers.len() < view.len() {
        return Err(NOT_NUMBERS);
    }
    let compare = |a: &(f64, _), b: &(f64, _)| a.partial_cmp(b).unwrap_or(Ordering::Equal);
    ordered(numbers, is_reversed, compare)
}

/// Elements in the order of their keys. Those with equal keys keep their order.
fn ordered<K>(
    mut elements: Vec<(K, &[u8])>,
    is_reversed: bool,
    compare: impl Fn(&K, &K) -> Ordering,
) -> Result<Vec<&[u8]>, &'static str> {
    working::ask(size_of_val(&elements[..]))?;
    elements.sort_by(|(a, _), (b, _)| {
        pulse::tick(1);
        match is_reversed {
            true => compare(b, a),
            false => compare(a, b),
        }
    });
    Ok(elements.into_iter().map(|(_, element)| element).collect())
}

/// What a pattern names for an element.
fn value<'e>(
    pattern: Pattern<'_>,
    element: &'e [u8],
    lookup: &dyn Fn(&[u8]) -> Option<Entry<'e>>,
    at_ms: u64,
) -> Option<&'e [u8]> {
    let (prefix, suffix, field) = match pattern {
        Pattern::Element => return Some(element),
        Pattern::Constant => return None,
        Pattern::Key {
            prefix,
            suffix,
            field,
        } => (prefix, suffix, field),
    };
    let entry = lookup(&[prefix, element, suffix].concat())?;
    match field {
        None => entry.string(),
        Some(field) if entry.encoding.value_type() == ValueType::Hash => {
            View::of(entry).at(at_ms).get(field)
        }
        Some(_) => None,
    }
}

/// A number as C's `strtod` reads it: after blanks, up to a NUL byte. An empty text is 0.
fn number(text: &[u8]) -> Option<f64> {
    match as_c_string(text) {
        b"" => Some(0.0),
        text => double(text.trim_ascii_start()),
    }
}

/// Replies with the result.
pub fn reply<'e>(
    sort: &Sort<'_>,
    lookup: &dyn Fn(&[u8]) -> Option<Entry<'e>>,
    at_ms: u64,
    reply: &mut Reply<'_>,
) {
    match sorted(sort, lookup, at_ms) {
        Ok(found) => {
            reply.array(found.len());
            found.into_iter().for_each(|value| reply.bulk_or_nil(value));
        }
        Err(text) => reply.error(text),
    }
}

/// The result as a list to store. Absent values become empty ones.
///
/// # Errors
/// The list would be longer than the longest value, or the process lacks the memory.
pub fn to_list(found: &Sorted<'_>) -> Result<(Encoding, Vec<u8>), &'static str> {
    let bytes: usize = found.iter().flatten().map(|value| value.len()).sum();
    if bytes > VALUE_BYTES_MAX {
        return Err(TOO_LARGE);
    }
    working::ask(4 * (bytes + found.len()))?;
    let mut list = Collection::empty(ValueType::List, Vec::new());
    let values = found.iter().map(|value| value.unwrap_or_default());
    values.for_each(|value| list.insert(usize::MAX, value));
    let (view, mut flat) = (list.view(), Vec::new());
    view.flatten(0..view.len(), &mut flat);
    Ok((view.encoding, flat))
}
