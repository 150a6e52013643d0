//! The items in the pieces of a copy, and their execution in the target.
//!
//! ```text
//! item = 0, time (fixed), operation     executed at that time, which is the one of the source
//!      | 1, time (fixed), operation     PUT with further bytes of a string or further elements of a collection
//! ```

use crate::command::binary::{Malformed, Reader, put_fixed};
use crate::command::encode::{self, Change};
use crate::command::op::{Action, Op};
use crate::store::Stamp;
use crate::store::database::Store;
use crate::store::undo::undo_log::Mark;
use crate::store::visit::Visit;
use crate::wire::reply::Reply;

/// One change of a hidden key.
pub(in crate::store) struct Item<'a> {
    /// Whether it continues the value of the key.
    pub(in crate::store) continues: bool,
    /// The time of the source, in Unix milliseconds.
    pub(in crate::store) at_ms: u64,
    pub(in crate::store) op: Op<'a>,
}

/// The bytes of an item.
pub(super) fn encoded(continues: bool, at_ms: u64, op: &Op<'_>) -> Vec<u8> {
    let mut out = vec![continues.into()];
    put_fixed(at_ms, &mut out);
    encode::encode_op(op, &mut out);
    out
}

impl<'a> Item<'a> {
    /// Removes the first item from some bytes.
    ///
    /// # Errors
    /// They do not begin with one.
    pub(in crate::store) fn take(bytes: &mut &'a [u8]) -> Result<Item<'a>, Malformed> {
        let mut reader = Reader::new(bytes);
        let (continues, at_ms) = (reader.code()?, reader.fixed()?);
        let rest = &bytes[bytes.len() - reader.left()..];
        let (Change::One(op), len) = encode::decode(rest)? else {
            return Err(Malformed::Tag(rest[0]));
        };
        *bytes = &rest[len..];
        Ok(Item {
            continues,
            at_ms,
            op,
        })
    }
}

impl Store {
    /// Executes an item of this database.
    pub(in crate::store) fn receive(&mut self, item: &Item<'_>, mark: Mark) {
        let (op, at_ms) = (&item.op, item.at_ms);
        let hash = self.hash(op.key);
        match op.action {
            Action::Put {
                encoding, value, ..
            } if item.continues => {
                // The value may have expired since its first part. A later item may still find it alive.
                let usage = self.usage(false);
                let mut visit = Visit::new(&mut self.dict, op.key, hash.0, at_ms, usage);
                visit.mark = mark;
                let kind = encoding.value_type();
                // A flush may have removed the first part. The source then begins again.
                let Some(first) = visit.stored().filter(|it| it.value_type() == kind) else {
                    return;
                };
                let len = first.value_len();
                if encoding.is_bytes() {
                    visit.edit(len + value.len(), None, |all, _| {
                        all[len..].copy_from_slice(value);
                    });
                } else {
                    visit.edit_collection(kind, |all| {
                        all.at_ms = 0;
                        all.extend(value);
                    });
                }
            }
            _ => {
                let mut unread = Vec::new();
                let reply = &mut Reply::discarded(&mut unread);
                self.run(hash, op, None, Stamp { at_ms, mark }, reply);
            }
        }
    }
}
