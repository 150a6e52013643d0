//! Whether a log was truncated after it was copied, although it still has the same content before the position.
//!
//! | the log | conclusion |
//! |---|---|
//! | does not begin with the whole copy | it was truncated |
//! | does, and its lines repeat | it was truncated, and has got the same lines again; a warning |
//! | does, and its lines do not repeat | it was only copied; a warning |

use std::io;

use super::rotation::{Candidate, Content};

/// Bytes that are compared at once.
const READ_BYTES: usize = 256 << 10;
/// Most lines that are recognized when they repeat.
const PERIOD_LINES_MAX: usize = 100;

/// Whether a text consists of the same lines at least twice. It may begin and end within a line.
pub(super) fn repeats(text: &[u8]) -> bool {
    let mut ends = memchr::memchr_iter(b'\n', text);
    let first = ends.next().unwrap_or_default();
    let mut periods = ends.take(PERIOD_LINES_MAX).map(|end| end - first);
    periods.any(|period| 2 * period <= text.len() && text.starts_with(&text[period..]))
}

/// See the module. `None`: the copy was just renamed.
pub(super) fn was_truncated(log: &mut Content, copy: &Candidate) -> io::Result<Option<bool>> {
    let Some(mut content) = Content::open(copy)? else {
        return Ok(None);
    };
    for offset in (0..).step_by(READ_BYTES) {
        let bytes = content.read(offset, READ_BYTES)?;
        if log.read(offset, bytes.len())? != bytes {
            return Ok(Some(true));
        } else if bytes.len() < READ_BYTES {
            break;
        }
    }
    let (path, is_truncated) = (copy.path.display(), repeats(&log.read(0, READ_BYTES)?));
    match is_truncated {
        true => log::warn!(
            "{path} is a copy of the same lines that the log begins with: reading both, which repeats lines unless \
             the log was truncated"
        ),
        false => log::warn!(
            "{path} is a copy of the beginning of the log: not reading it, which loses lines if the log was truncated \
             and has got the same ones again"
        ),
    }
    Ok(Some(is_truncated))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_repeats_if_all_of_it_has_one_period_of_lines() {
        for text in ["a\na\n", "k\nok\nok\no", "a\nb\na\nb\na\n"] {
            assert!(repeats(text.as_bytes()), "{text:?}");
        }
        for text in [
            "",
            "aaaa",
            "a\n",
            "a\na\nb\n",
            "\n\nb\n\n\nc\n",
            "a\nb\na\n",
        ] {
            assert!(!repeats(text.as_bytes()), "{text:?}");
        }
    }
}
