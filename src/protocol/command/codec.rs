//! The encoding of the values within records and messages of loans, moves and queries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::binary::{Malformed, Reader, put_fixed, put_number, put_string};
use super::session::RequestId;
use crate::wire::request::OwnedArgs;

/// The name of a key. A loan covers the keys of that name in all databases.
pub type Key = Box<[u8]>;

/// A value within a record or a message of loans.
pub trait Encoded: Sized {
    /// Appends its bytes.
    fn put(&self, out: &mut Vec<u8>);

    /// Reads it.
    ///
    /// # Errors
    /// The bytes are malformed.
    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed>;

    /// Its bytes.
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.put(&mut out);
        out
    }

    /// The value that consists of exactly these bytes.
    ///
    /// # Errors
    /// They are malformed.
    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        let value = Self::take(&mut reader)?;
        match reader.rest().first() {
            Some(&code) => Err(unknown("the end of a loan", code)),
            None => Ok(value),
        }
    }
}

/// The error of a code without a meaning.
pub fn unknown(field: &'static str, code: u8) -> Malformed {
    Malformed::Code { field, code }
}

/// Encodes a struct as its fields in this order, or an enum as a code and the fields of its variant.
#[macro_export]
macro_rules! encoded {
    (struct $type:ident $(<$life:lifetime>)? { $($field:ident),+ } $(if $is_valid:path)?) => {
        impl Encoded for $type $(<$life>)? {
            fn put(&self, out: &mut Vec<u8>) {
                $(Encoded::put(&self.$field, out);)+
            }

            fn take(reader: &mut Reader<'_>) -> ::std::result::Result<Self, Malformed> {
                Some($type { $($field: Encoded::take(reader)?),+ })$(.filter($is_valid))?.ok_or(Malformed::Number)
            }
        }
    };
    (enum $type:ident, $name:literal { $($code:literal => $variant:ident $(($($field:ident),+))?),+ $(,)? }) => {
        impl Encoded for $type {
            fn put(&self, out: &mut Vec<u8>) {
                match self {
                    $($type::$variant $(($($field),+))? => {
                        out.push($code);
                        $($(Encoded::put($field, out);)+)?
                    })+
                }
            }

            fn take(reader: &mut Reader<'_>) -> ::std::result::Result<Self, Malformed> {
                match reader.byte()? {
                    $($code => {
                        $($(let $field = Encoded::take(reader)?;)+)?
                        Ok($type::$variant $(($($field),+))?)
                    })+
                    code => Err(unknown($name, code)),
                }
            }
        }
    };
}
pub use encoded;

macro_rules! numbers {
    ($($type:ty),+) => {
        $(impl Encoded for $type {
            fn put(&self, out: &mut Vec<u8>) {
                put_number((*self).into(), out);
            }

            fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                reader.number()?.try_into().map_err(|_| Malformed::Number)
            }
        })+
    };
}
numbers!(u8, u16, u32);

impl Encoded for u64 {
    fn put(&self, out: &mut Vec<u8>) {
        put_fixed(*self, out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.fixed()
    }
}

impl Encoded for usize {
    fn put(&self, out: &mut Vec<u8>) {
        put_number(*self as u64, out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.number()?.try_into().map_err(|_| Malformed::Number)
    }
}

impl Encoded for f64 {
    fn put(&self, out: &mut Vec<u8>) {
        put_fixed(self.to_bits(), out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.fixed().map(f64::from_bits)
    }
}

impl Encoded for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push((*self).into());
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.code()
    }
}

impl Encoded for RequestId {
    fn put(&self, out: &mut Vec<u8>) {
        (self.session, (self.number, self.owner)).put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (session, (number, owner)) = Encoded::take(reader)?;
        let id = RequestId {
            session,
            number,
            owner,
        };
        (number < u64::MAX).then_some(id).ok_or(Malformed::Number)
    }
}

impl Encoded for Key {
    fn put(&self, out: &mut Vec<u8>) {
        put_string(self, out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.string().map(Key::from)
    }
}

impl Encoded for Bytes {
    fn put(&self, out: &mut Vec<u8>) {
        put_string(self, out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.string().map(Bytes::copy_from_slice)
    }
}

impl Encoded for OwnedArgs {
    fn put(&self, out: &mut Vec<u8>) {
        put_number(self.args().len() as u64, out);
        self.args().iter().for_each(|word| put_string(word, out));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        (0..reader.number()?).map(|_| reader.string()).collect()
    }
}

impl<T: Encoded> Encoded for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        bool::take(reader)?.then(|| T::take(reader)).transpose()
    }
}

impl<A: Encoded, B: Encoded> Encoded for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok((A::take(reader)?, B::take(reader)?))
    }
}

impl<T: Encoded + Ord> Encoded for BTreeSet<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_number(self.len() as u64, out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        (0..reader.number()?).map(|_| T::take(reader)).collect()
    }
}

impl<T: Encoded> Encoded for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_number(self.len() as u64, out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        (0..reader.number()?).map(|_| T::take(reader)).collect()
    }
}

impl<K: Encoded + Ord, V: Encoded> Encoded for BTreeMap<K, V> {
    fn put(&self, out: &mut Vec<u8>) {
        put_number(self.len() as u64, out);
        for (key, value) in self {
            key.put(out);
            value.put(out);
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        (0..reader.number()?)
            .map(|_| <(K, V)>::take(reader))
            .collect()
    }
}

impl<T: Encoded> Encoded for Arc<T> {
    fn put(&self, out: &mut Vec<u8>) {
        T::put(self, out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        T::take(reader).map(Arc::new)
    }
}

/// An optional value at the very end of a message. It takes no byte if it is absent, so earlier versions read the rest.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Trailing<T>(pub Option<T>);

impl<T> Default for Trailing<T> {
    fn default() -> Self {
        Trailing(None)
    }
}

impl<T: Encoded> Encoded for Trailing<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.iter().for_each(|value| value.put(out));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        (reader.left() > 0)
            .then(|| T::take(reader))
            .transpose()
            .map(Trailing)
    }
}
