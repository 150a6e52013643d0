//! The chunks that the operations in [`list`](super::list) read.

use super::list::{self, ends, position};
use crate::command::op::Action;
use crate::command::operands::End;
use crate::store::cold::survey::{Survey, Verdict};
use crate::store::structures::tree::Tree;

/// Adds those of one operation to a survey.
pub(in crate::store) fn survey(items: &Tree, action: &Action<'_>, survey: &mut Survey) {
    let len = items.len();
    // A pass that ends with so many equal elements.
    let mut search = |wanted: &[u8], range, is_reversed, mut count: usize, found: Verdict| {
        survey.pass(items, range, is_reversed, &mut |element| {
            count -= usize::from(element == wanted);
            match count {
                0 => Verdict::Stop,
                _ if element == wanted => found,
                _ => Verdict::Keep,
            }
        });
    };
    match *action {
        Action::LPos {
            element,
            search: how,
        } => {
            let (skipped, count) = list::wanted(how);
            let (range, count) = (list::compared(len, how), skipped.saturating_add(count));
            search(element, range, how.rank < 0, count, Verdict::Keep);
        }
        Action::LInsert { pivot, .. } => search(pivot, 0..len, false, 1, Verdict::Keep),
        Action::LRem { count, element } => {
            let most = list::most_removed(count);
            search(element, 0..len, count < 0, most, Verdict::Remove);
        }
        Action::LIndex { index } | Action::LSet { index, .. } => {
            survey.read(items, position(len, index).map_or(0..0, |at| at..at + 1));
        }
        Action::LRange { start, stop } => {
            survey.consume(items, list::range(len, start, stop), false);
        }
        Action::LPop { count } => survey.consume(items, ends(len, count.most(), End::Left), false),
        Action::RPop { count } => survey.consume(items, ends(len, count.most(), End::Right), true),
        Action::LTrim { start, stop } => {
            let kept = list::range(len, start, stop);
            survey.cut(items, kept.start, false);
            survey.cut(items, kept.end, true);
        }
        _ => {}
    }
}
