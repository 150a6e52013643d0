//! From JSON text to a [flat](super::flat) value, without a tree in between. An invalid text, or one with `FPHA`, is
//! read by `serde_json`, as in Redis. So the errors and the limit of the depth are the same.

use std::fmt;

use serde_core::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::build::{self, Builder, Open};
use super::error::Error;
use super::flat;
use super::number::{Number, Precision};
use super::scan::scan;

/// The flat value of a text. The numbers with which an array begins become floats with the precision `of_arrays`.
///
/// # Errors
/// The text is not valid JSON, nests too deep, or has a number that is out of range. The error names the position.
pub fn parse(text: &[u8], of_arrays: Option<Precision>) -> Result<Vec<u8>, Error> {
    match of_arrays {
        None if let Some(value) = scan(text) => Ok(value),
        _ => deserialize(text, of_arrays),
    }
}

pub(super) fn deserialize(text: &[u8], of_arrays: Option<Precision>) -> Result<Vec<u8>, Error> {
    let text = str::from_utf8(text).map_err(|it| Error::Invalid(it.to_string().into()))?;
    let (mut reader, mut builder) = (
        serde_json::Deserializer::from_str(text),
        Builder::with_capacity(text.len() + 1),
    );
    let root = Next {
        builder: &mut builder,
        of_arrays,
        precision: None,
    };
    match root.deserialize(&mut reader).and_then(|_| reader.end()) {
        Ok(()) => Ok(builder.out),
        Err(error) => Err(Error::Invalid(error.to_string().into())),
    }
}

/// Appends the next value. Its result is the precision for the element after it.
struct Next<'b> {
    builder: &'b mut Builder,
    of_arrays: Option<Precision>,
    /// The precision that this value gets, if it is a number.
    precision: Option<Precision>,
}

impl Next<'_> {
    fn child(&mut self, precision: Option<Precision>) -> Next<'_> {
        Next {
            builder: self.builder,
            of_arrays: self.of_arrays,
            precision,
        }
    }

    fn number<E: de::Error>(self, mut number: Number) -> Result<Option<Precision>, E> {
        if let Some(precision) = self.precision {
            let name = ["F64", "F32", "F16", "BF16"][precision as usize];
            let error = || E::custom(format_args!("value out of range for {name}"));
            number = precision.round(number.to_f64()).ok_or_else(error)?;
        }
        build::put_number(&mut self.builder.out, number);
        Ok(self.precision)
    }
}

impl<'t> DeserializeSeed<'t> for Next<'_> {
    type Value = Option<Precision>;

    fn deserialize<D: Deserializer<'t>>(self, reader: D) -> Result<Self::Value, D::Error> {
        reader.deserialize_any(self)
    }
}

impl<'t> Visitor<'t> for Next<'_> {
    type Value = Option<Precision>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        self.builder.out.push(flat::NULL);
        Ok(None)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Self::Value, E> {
        build::put_boolean(&mut self.builder.out, value);
        Ok(None)
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Self::Value, E> {
        self.number(Number::Integer(value.into()))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Self::Value, E> {
        self.number(Number::Integer(value.into()))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Self::Value, E> {
        self.number(Number::Float(value, Precision::Double))
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        build::put_string(&mut self.builder.out, text.as_bytes());
        Ok(None)
    }

    fn visit_seq<A: SeqAccess<'t>>(mut self, mut elements: A) -> Result<Self::Value, A::Error> {
        let (mut array, mut precision) = (
            Open::new(&mut self.builder.out, flat::ARRAY),
            self.of_arrays,
        );
        while let Some(next) = elements.next_element_seed(self.child(precision))? {
            array.add_element();
            precision = next;
        }
        array.close(&mut self.builder.out);
        Ok(None)
    }

    fn visit_map<A: MapAccess<'t>>(mut self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut object = Open::new(&mut self.builder.out, flat::OBJECT);
        while members
            .next_key_seed(Name(self.builder, &mut object))?
            .is_some()
        {
            members.next_value_seed(self.child(None))?;
        }
        self.builder.close_object(object);
        Ok(None)
    }
}

/// Appends the name of an object's next member.
struct Name<'b>(&'b mut Builder, &'b mut Open);

impl<'t> DeserializeSeed<'t> for Name<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'t>>(self, reader: D) -> Result<(), D::Error> {
        reader.deserialize_str(self)
    }
}

impl Visitor<'_> for Name<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a member")
    }

    fn visit_str<E>(self, name: &str) -> Result<(), E> {
        self.0.add_name(self.1, name.as_bytes());
        Ok(())
    }
}
