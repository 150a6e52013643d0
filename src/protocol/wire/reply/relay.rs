//! Values that another node has encoded, as a part of a reply.

use super::{NO_MEMORY_LEFT, Reply, ReplyFormat};
use crate::wire::decode::{Decoder, Limits, Value};

impl Reply<'_> {
    /// Appends encoded values. They are in RESP2 if that is the current format, otherwise in RESP3.
    #[doc(hidden)]
    pub fn relay(&mut self, values: &[u8]) {
        let error = values.strip_prefix(b"-").map(<[u8]>::trim_ascii_end);
        self.lacks_memory |= error == Some(NO_MEMORY_LEFT.as_bytes());
        let format = self.format;
        match format {
            ReplyFormat::Resp2 | ReplyFormat::Resp3 if self.would_exceed_limit(values) => {
                self.nil();
            }
            ReplyFormat::Resp2 | ReplyFormat::Resp3 => {
                self.errors += u64::from(error.is_some());
                self.raw(values);
            }
            ReplyFormat::Line | ReplyFormat::Json => {
                let mut decoder = Decoder::new(Limits::default());
                decoder.feed(values);
                while let Ok(Some(value)) = decoder.next_value() {
                    self.relay_value(&value);
                }
            }
        }
    }

    fn relay_value(&mut self, value: &Value) {
        match value {
            Value::Simple(text) => self.simple_bytes(text),
            Value::Error(text) => self.error_bytes(text),
            Value::Int(number) => self.int(*number),
            Value::Bulk(text) => self.bulk(text),
            Value::Nil => self.nil(),
            Value::Array(all) | Value::Set(all) => {
                self.array(all.len());
                all.iter().for_each(|it| self.relay_value(it));
            }
            Value::Push(all) => {
                self.push(all.len());
                all.iter().for_each(|it| self.relay_value(it));
            }
            Value::Map(pairs) => {
                self.map(pairs.len());
                for (key, value) in pairs {
                    self.relay_value(key);
                    self.relay_value(value);
                }
            }
            Value::Double(text) => self.decimal(&String::from_utf8_lossy(text)),
            Value::Boolean(value) => self.boolean(*value),
            Value::Verbatim { format, text } => self.formatted(format, text),
            Value::BigNumber(digits) => self.big_number(digits),
        }
    }
}
