//! The options that Redis 8 has added to streams, as fields of operations.
//!
//! ```text
//! StreamOptions   references (code), limit, claim, 0 or 1 and two strings: producer and message
//! ```

use super::binary::{Coded, Malformed, Reader};
use super::field::{Field, Line};
use super::stream_id::{ClaimIdle, Limit, StreamId};

/// An enum whose variants are words of a command. Their positions are their codes in the log.
macro_rules! words {
    ($(#[$doc:meta])+ enum $type:ident = $what:literal; $($(#[$about:meta])+ $variant:ident $word:literal,)+) => {
        $(#[$doc])+
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $type {
            $($(#[$about])+ $variant,)+
        }

        impl $type {
            const ALL: [($type, &str); 3] = [$(($type::$variant, $word)),+];

            /// The variant of a word, in upper or lower case.
            pub fn named(word: &[u8]) -> Option<$type> {
                let mut all = $type::ALL.into_iter();
                all.find_map(|(it, name)| word.eq_ignore_ascii_case(name.as_bytes()).then_some(it))
            }
        }

        impl Field<'_> for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                out.push(*self as u8);
            }

            fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                let code = reader.byte()?;
                let found = $type::ALL.get(usize::from(code));
                found.map(|it| it.0).ok_or(Malformed::Code { field: $what, code })
            }

            fn describe(&self, line: &mut Line) {
                line.word($type::ALL[*self as usize].1);
            }
        }
    };
}

words! {
    /// How the deletion of an entry treats the groups that refer to it.
    enum References = "the references to an entry";
    /// It remains pending.
    Keep "KEEPREF",
    /// It is removed from the pending entries.
    Delete "DELREF",
    /// It is deleted only if all groups have acknowledged it.
    Acknowledged "ACKED",
}

words! {
    /// What XNACK does to the number of deliveries.
    enum Release = "the mode of XNACK";
    /// The last delivery does not count.
    Silent "SILENT",
    /// It stays.
    Fail "FAIL",
    /// It becomes the largest integer.
    Fatal "FATAL",
}

/// Ids that follow `IDS` and their number in a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CountedIds(pub Vec<StreamId>);

impl Field<'_> for CountedIds {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Field::decode(reader).map(CountedIds)
    }

    fn describe(&self, line: &mut Line) {
        line.word("IDS");
        line.number(self.0.len());
        self.0.describe(line);
    }
}

/// The options for which the older operations on streams have no fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamOptions<'a> {
    /// Of XADD and XTRIM.
    pub references: References,
    /// Of XADD and XTRIM.
    pub limit: Limit,
    /// Of XREADGROUP.
    pub claim: ClaimIdle,
    /// Of XADD: the producer and the name of its message, which is empty with IDMPAUTO.
    pub producer: Option<(&'a [u8], &'a [u8])>,
}

impl Default for StreamOptions<'_> {
    fn default() -> Self {
        StreamOptions {
            references: References::Keep,
            limit: Limit(None),
            claim: ClaimIdle(None),
            producer: None,
        }
    }
}

impl StreamOptions<'_> {
    /// Whether one of the options needs a revised operation.
    pub fn are_new(self) -> bool {
        self.references != References::Keep || self.claim.0.is_some() || self.producer.is_some()
    }
}

impl<'a> Field<'a> for StreamOptions<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.references.encode(out);
        self.limit.encode(out);
        self.claim.encode(out);
        out.push(self.producer.is_some().code());
        if let Some((producer, message)) = self.producer {
            producer.encode(out);
            message.encode(out);
        }
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(StreamOptions {
            references: References::decode(reader)?,
            limit: Limit::decode(reader)?,
            claim: ClaimIdle::decode(reader)?,
            producer: match reader.code()? {
                true => Some((reader.string()?, reader.string()?)),
                false => None,
            },
        })
    }

    fn describe(&self, line: &mut Line) {
        if self.references != References::Keep {
            self.references.describe(line);
        }
        self.limit.describe(line);
        self.claim.describe(line);
        if let Some((producer, message)) = self.producer {
            line.word(if message.is_empty() {
                "IDMPAUTO"
            } else {
                "IDMP"
            });
            line.argument(producer);
            if !message.is_empty() {
                line.argument(message);
            }
        }
    }
}
