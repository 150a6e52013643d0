//! The fields of operations: the bytes and the text of each type.
//!
//! The tables of operations name the type of every field; the encoder, the decoder and the text of an operation
//! follow from the types. A new type of field needs an implementation of [`Field`], nothing else.
//!
//! ```text
//! type          in the log                           in text
//! &[u8]         string                               an argument, quoted if necessary
//! u64           number                               decimal
//! i64           fixed, two's complement              decimal
//! bool          code, 0 or 1                         0 or 1
//! Option<u64>   0, or 1 and a time, fixed            PXAT and the time, or nothing
//! ```
//!
//! String, number, fixed and code are those of [`binary`](super::binary). Enums and the options of SET, GETEX and
//! BITFIELD have their own forms, drawn in [`encode`](super::encode).

use super::binary::{Coded, Malformed, Reader, put_fixed, put_number, put_string};
use crate::wire::quote;

/// A type of field.
pub trait Field<'a>: Sized {
    /// Appends the bytes of the field.
    fn encode(&self, out: &mut Vec<u8>);

    /// Reads the field.
    ///
    /// # Errors
    /// The bytes are not those of such a field.
    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed>;

    /// Appends the field to the text of its operation, unless no command has an argument for it.
    fn describe(&self, line: &mut Line);
}

/// Words separated by blanks: a command as a client could have sent it.
#[derive(Debug, Default)]
pub struct Line(Vec<u8>);

impl Line {
    /// Appends a word that needs no quotes.
    pub fn word(&mut self, word: &str) {
        self.separate();
        self.0.extend_from_slice(word.as_bytes());
    }

    /// Appends a number.
    pub fn number(&mut self, number: impl itoa::Integer) {
        self.word(itoa::Buffer::new().format(number));
    }

    /// Appends any bytes, quoted if necessary.
    pub fn argument(&mut self, argument: &[u8]) {
        self.separate();
        quote::quoted(argument, &mut self.0);
    }

    fn separate(&mut self) {
        if !self.0.is_empty() {
            self.0.push(b' ');
        }
    }

    /// The finished line, without a newline.
    pub fn into_text(self) -> String {
        String::from_utf8(self.0).expect("quoting escapes everything that is not text")
    }
}

impl<'a> Field<'a> for &'a [u8] {
    fn encode(&self, out: &mut Vec<u8>) {
        put_string(self, out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        reader.string()
    }

    fn describe(&self, line: &mut Line) {
        line.argument(self);
    }
}

impl Field<'_> for u64 {
    fn encode(&self, out: &mut Vec<u8>) {
        put_number(*self, out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.number()
    }

    fn describe(&self, line: &mut Line) {
        line.number(*self);
    }
}

impl Field<'_> for i64 {
    fn encode(&self, out: &mut Vec<u8>) {
        put_fixed(self.cast_unsigned(), out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.fixed().map(u64::cast_signed)
    }

    fn describe(&self, line: &mut Line) {
        line.number(*self);
    }
}

impl Field<'_> for bool {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.code());
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.code()
    }

    fn describe(&self, line: &mut Line) {
        line.number(self.code());
    }
}

impl Field<'_> for Option<u64> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.is_some().code());
        if let Some(at_ms) = *self {
            put_fixed(at_ms, out);
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let has_time = reader.code::<bool>()?;
        has_time.then(|| reader.time()).transpose()
    }

    fn describe(&self, line: &mut Line) {
        if let Some(at_ms) = *self {
            line.word("PXAT");
            line.number(at_ms);
        }
    }
}
