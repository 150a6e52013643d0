//! Operations on streams whose bytes or text do not follow from their table.
//!
//! [`Action::XRevised`] contains another operation: its tag and its fields, without a key.

use std::ops::RangeInclusive;

use super::binary::{Malformed, Reader};
use super::field::{Field, Line};
use super::op::Action;
use super::stream_options::StreamOptions;

/// The tags of the operations that can be revised.
const REVISABLE: RangeInclusive<u8> = 0x48..=0x54;

impl<'a> Action<'a> {
    /// This operation on a stream with the effects of Redis 8, and with these options.
    pub fn revised(self, options: StreamOptions<'a>) -> Action<'a> {
        let action = Box::new(self);
        Action::XRevised { options, action }
    }
}

impl<'a> Field<'a> for Box<Action<'a>> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.tag());
        Action::encode(self, out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        match reader.byte()? {
            tag if REVISABLE.contains(&tag) => Action::decode(tag, reader).map(Box::new),
            code => Err(Malformed::Code {
                field: "a revised operation",
                code,
            }),
        }
    }

    /// The text needs the key; see [`describe`].
    fn describe(&self, _: &mut Line) {}
}

/// Appends an operation as a command. `options`: those of the revised operation that contains it.
pub(super) fn describe(
    key: &[u8],
    action: &Action<'_>,
    options: StreamOptions<'_>,
    line: &mut Line,
) {
    match *action {
        Action::XRevised {
            options,
            ref action,
        } => describe(key, action, options, line),
        Action::XAdd {
            only_present,
            trim,
            id,
            fields,
            ..
        } => {
            line.word("XADD");
            line.argument(key);
            only_present.describe(line);
            trim.describe(line);
            options.describe(line);
            id.describe(line);
            fields.describe(line);
        }
        Action::XReadGroup {
            group,
            consumer,
            after,
            count,
            no_ack,
            ..
        } => {
            line.word("XREADGROUP GROUP");
            line.argument(group);
            line.argument(consumer);
            count.describe(line);
            no_ack.describe(line);
            options.describe(line);
            line.word("STREAMS");
            line.argument(key);
            match after.0 {
                Some(id) => id.describe(line),
                None => line.word(">"),
            }
        }
        _ => {
            action.describe(key, line);
            options.describe(line);
        }
    }
}
