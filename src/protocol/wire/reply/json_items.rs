//! The separators between the items of a reply in JSON.

use super::json::object_to_pairs;
use super::{AsKey, Reply, Shape};

impl Reply<'_> {
    /// Writes the separator before a JSON value. Returns true if the value needs quotes: a map key that is not a
    /// string.
    pub(super) fn json_separator(&mut self, as_key: AsKey) -> bool {
        let Some(open) = self.open.last_mut() else {
            return false;
        };
        let is_key = open.left % 2 == 0;
        if open.shape == Shape::Map && is_key && as_key == AsKey::Pair {
            object_to_pairs(self.out, open.start);
            open.shape = Shape::Pairs;
        }
        self.out.extend_from_slice(match (open.shape, is_key) {
            _ if std::mem::take(&mut open.first) => b"",
            (Shape::Map, false) => b":",
            (Shape::Pairs, true) => b"],[",
            _ => b",",
        });
        open.shape == Shape::Map && is_key && as_key == AsKey::Quoted
    }

    pub(super) fn json_item(&mut self, write: impl FnOnce(&mut Vec<u8>), as_key: AsKey) {
        let bare_key = self.json_separator(as_key);
        if bare_key {
            self.out.push(b'"');
        }
        write(self.out);
        if bare_key {
            self.out.push(b'"');
        }
        self.item_done();
    }
}
