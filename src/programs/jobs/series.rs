//! The names of rotated files in a layout that is learned from one of them, such as `app.log.2.old` or `0.log`.

/// Names that differ only in some numbers. A number that the newest file has too is not among those: it may belong to a
/// process.
pub(super) struct Series {
    prefix: String,
    /// The [`shape`] of the rest.
    middle: String,
    suffix: String,
}

/// A text with one zero for each number.
fn shape(text: &str) -> String {
    let zeroed = |it: char| if it.is_ascii_digit() { '0' } else { it };
    let mut letters: Vec<char> = text.chars().map(zeroed).collect();
    letters.dedup_by(|one, other| (*one, *other) == ('0', '0'));
    letters.into_iter().collect()
}

/// The numbers of a name and its other bytes, in their order.
fn parts(name: &str) -> Vec<&[u8]> {
    let is_number = |one: &u8, other: &u8| one.is_ascii_digit() && other.is_ascii_digit();
    name.as_bytes().chunk_by(is_number).collect()
}

impl Series {
    /// The series of a rotated file; `None` if its name has no number of its own.
    pub(super) fn of(rotated: &str, newest: &str) -> Option<Series> {
        let (old, new) = (parts(rotated), parts(newest));
        let length = |(part, _): (&&[u8], _)| part.len();
        let first = old.iter().zip(&new).take_while(|it| it.0 == it.1);
        let last = (old.iter().rev().zip(new.iter().rev())).take_while(|it| it.0 == it.1);
        let begin = rotated.floor_char_boundary(first.map(length).sum());
        let end = rotated.ceil_char_boundary(rotated.len() - last.map(length).sum::<usize>());
        let middle = shape(rotated.get(begin..end)?);
        middle.contains('0').then(|| Series {
            prefix: rotated[..begin].to_owned(),
            middle,
            suffix: rotated[end..].to_owned(),
        })
    }

    /// Whether a name belongs to it.
    pub(super) fn has(&self, name: &str) -> bool {
        let middle = name.strip_prefix(&self.prefix);
        let middle = middle.and_then(|it| it.strip_suffix(&self.suffix));
        middle.is_some_and(|it| shape(it) == self.middle)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_numbers_that_the_newest_file_lacks_may_differ() {
        for (newest, rotated, member, stranger) in [
            ("12.log", "10.log", "9.log", "a9.log"),
            ("w1.log", "w1.log.2.old", "w1.log.10.old", "w2.log.1.old"),
            (
                "w1.log",
                "20261228-w1.log",
                "20270101-w1.log",
                "20261228-w2.log",
            ),
            (
                "ä-w1-1229.txt",
                "ä-w1-1227.txt",
                "ä-w1-1228.txt",
                "ä-w11-1228.txt",
            ),
        ] {
            let series = Series::of(rotated, newest).expect("a number");
            assert!(series.has(member) && !series.has(stranger), "{rotated}");
        }
        for rotated in ["w1.log.old", "w1.log", "old-w1.log"] {
            assert!(Series::of(rotated, "w1.log").is_none(), "{rotated}");
        }
    }
}
