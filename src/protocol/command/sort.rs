//! The arguments of SORT. Its patterns name a key for each element, in place of a star:
//!
//! ```text
//! SORT towns BY weight_* GET # GET town_*->name      weight_rome, town_rome ...
//! ```

use crate::slot;
use crate::wire::request::Args;

use super::operands::Page;

/// A SORT.
#[derive(Debug, Clone)]
pub struct Sort<'a> {
    /// The key of the elements.
    pub key: &'a [u8],
    /// What is compared; [`Pattern::Constant`]: the elements keep their order.
    pub by: Pattern<'a>,
    /// Whether texts are compared instead of numbers.
    pub is_alphabetical: bool,
    /// DESC and LIMIT.
    pub page: Page,
    /// What is returned for each element; the element itself if it is empty.
    pub get: Vec<Pattern<'a>>,
    /// STORE: the key of the result.
    pub to: Option<&'a [u8]>,
}

/// A pattern of BY or GET.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pattern<'a> {
    /// `#`: the element itself.
    Element,
    /// A text without a star, which names nothing.
    Constant,
    /// `prefix*suffix` or `prefix*suffix->field`.
    Key {
        /// What precedes the element in the key.
        prefix: &'a [u8],
        /// What follows it.
        suffix: &'a [u8],
        /// The field if the key has a hash; `None`: it has a string.
        field: Option<&'a [u8]>,
    },
}

impl<'a> Pattern<'a> {
    /// The pattern with this text.
    pub fn new(text: &'a [u8]) -> Pattern<'a> {
        let Some(star) = memchr::memchr(b'*', text) else {
            return match text {
                b"#" => Pattern::Element,
                _ => Pattern::Constant,
            };
        };
        let (prefix, rest) = (&text[..star], &text[star + 1..]);
        let arrow = memchr::memmem::find(rest, b"->");
        let (suffix, field) = match arrow.filter(|arrow| arrow + 2 < rest.len()) {
            Some(arrow) => (&rest[..arrow], Some(&rest[arrow + 2..])),
            None => (rest, None),
        };
        Pattern::Key {
            prefix,
            suffix,
            field,
        }
    }

    /// The slot of the keys that it names, [`slot::ALL`] if they may be in several; `None` if it names none.
    fn slot(self) -> Option<u16> {
        match self {
            Pattern::Key { prefix, .. } => Some(slot::of_prefix(prefix).unwrap_or(slot::ALL)),
            Pattern::Element | Pattern::Constant => None,
        }
    }
}

/// An option of SORT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SortOption {
    /// ASC.
    Ascending,
    /// DESC.
    Descending,
    /// ALPHA.
    Alphabetical,
    /// LIMIT offset count.
    Limit,
    /// BY pattern.
    By,
    /// GET pattern.
    Get,
    /// STORE key.
    Store,
    /// Another word, or an option without its operands.
    Invalid,
}

/// The options in `args`, each with the position of its first operand.
pub fn options(args: Args<'_>) -> impl Iterator<Item = (SortOption, usize)> {
    const OPTIONS: [(&str, SortOption, usize); 7] = [
        ("ASC", SortOption::Ascending, 0),
        ("DESC", SortOption::Descending, 0),
        ("ALPHA", SortOption::Alphabetical, 0),
        ("LIMIT", SortOption::Limit, 2),
        ("BY", SortOption::By, 1),
        ("GET", SortOption::Get, 1),
        ("STORE", SortOption::Store, 1),
    ];
    let mut at = 2;
    std::iter::from_fn(move || {
        let word = args.get(at)?;
        let begin = at + 1;
        let is_this = |(name, _, operands): &&(&str, SortOption, usize)| {
            word.eq_ignore_ascii_case(name.as_bytes()) && begin + operands <= args.len()
        };
        let found = OPTIONS.iter().find(is_this);
        let (option, operands) = found.map_or((SortOption::Invalid, 0), |found| (found.1, found.2));
        at = begin + operands;
        Some((option, begin))
    })
}

/// The position of the key of STORE: the last one counts.
pub fn destination(args: Args<'_>) -> Option<usize> {
    let stored = options(args).filter(|(option, _)| *option == SortOption::Store);
    stored.last().map(|(_, at)| at)
}

/// Positions of the patterns that only a user with access to all keys may use: as in Redis, every GET is one of them.
pub fn patterns(args: Args<'_>) -> impl Iterator<Item = usize> {
    let is_pattern = move |(option, at): &(SortOption, usize)| match option {
        SortOption::By => args.at(*at).contains(&b'*'),
        option => *option == SortOption::Get,
    };
    options(args).filter(is_pattern).map(|(_, at)| at)
}

/// Redis's error for a user that may not use the pattern at this position.
pub fn denial_text(args: Args<'_>, at: usize) -> String {
    let option = String::from_utf8_lossy(args.at(at - 1)).to_ascii_uppercase();
    format!("ERR {option} option of SORT denied due to insufficient ACL permissions.")
}

/// Slots of the keys that the patterns name; [`slot::ALL`] if one names keys of several slots.
pub fn pattern_slots(args: Args<'_>) -> impl Iterator<Item = u16> {
    patterns(args).filter_map(move |at| Pattern::new(args.at(at)).slot())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::request::OwnedArgs;

    #[test]
    fn patterns_name_keys_and_fields() {
        let key = |prefix, suffix, field| Pattern::Key {
            prefix,
            suffix,
            field,
        };
        for (text, expected) in [
            (&b"#"[..], Pattern::Element),
            (b"nosort", Pattern::Constant),
            (b"w_*", key(b"w_", b"", None)),
            (b"a*b*->c->d", key(b"a", b"b*", Some(b"c->d"))),
            (b"a->b*c->", key(b"a->b", b"c->", None)),
        ] {
            assert_eq!(Pattern::new(text), expected);
        }
    }

    #[test]
    fn keys_are_found_among_the_options() {
        let mut args = OwnedArgs::default();
        "SORT a BY store STORE b GET {x}*y limit 1 2 store c GET x* GET # desc STORE"
            .split(' ')
            .for_each(|word| args.push(word.as_bytes()));
        let args = args.args();
        assert_eq!(destination(args), Some(12));
        assert_eq!(patterns(args).collect::<Vec<_>>(), [7, 14, 16]);
        let slots: Vec<u16> = pattern_slots(args).collect();
        assert_eq!(slots, [slot::of_key(b"x"), slot::ALL]);
        assert_eq!(
            options(args).last(),
            Some((SortOption::Invalid, args.len()))
        );
    }
}
