//! The values and types in queries of the catalog, their casts, and their forms in Arrow.

use std::rc::Rc;

use datafusion::arrow::array::{Array, ArrayRef, new_empty_array};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue, exec_datafusion_err, not_impl_err};
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use marline_reader::records::excerpt;

use super::objects::{Objects, REFERENCES, type_id};
use crate::postgres::{arrays, types};
use crate::zone;

/// The values of a row. Values beyond its end are `NULL`, so an outer join pads with an empty row.
pub type Row = Rc<[Value]>;

/// A value. Only values of the same [`Type`] are compared.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd)]
pub enum Value {
    Bool(bool),
    Int(i64),
    Text(Rc<str>),
    /// An array or a record.
    List(Row),
    Other(Rc<ScalarValue>),
    /// A property of the columns of the table with this index, which has not been surveyed yet.
    Pending(usize),
    Null,
}

/// The type of an expression.
#[derive(Debug, Clone, PartialEq)]
pub enum Type {
    /// A text in quotes, a parameter or `NULL`. It gets its type from its context.
    Unknown,
    Bool,
    /// An integer, an object id or a reference such as `regclass`, with the id of that type.
    Int(u32),
    Text(u32),
    List(Box<Type>),
    Record(Vec<(String, Type)>),
    /// A type that only DataFusion computes with.
    Other(DataType),
}

pub const TEXT: Type = Type::Text(types::TEXT);
pub const INTEGER: Type = Type::Int(types::INT4);
pub const BIGINT: Type = Type::Int(types::INT8);

impl From<&str> for Value {
    fn from(text: &str) -> Value {
        Value::Text(text.into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Value {
        Value::Text(text.into())
    }
}

impl From<u32> for Value {
    fn from(id: u32) -> Value {
        Value::Int(id.into())
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Value {
        value.map_or(Value::Null, T::into)
    }
}

impl From<bool> for Value {
    fn from(truth: bool) -> Value {
        Value::Bool(truth)
    }
}

impl Type {
    /// The type with a name; `None` if casts to it are left to DataFusion.
    pub fn named(name: &str) -> Option<Type> {
        if let Some(element) = name.strip_suffix("[]") {
            return Some(Type::named(element)?.list());
        }
        Some(match type_id(name).filter(|_| !name.contains('('))? {
            types::BOOL => Type::Bool,
            id @ (types::INT2 | types::INT4 | types::INT8 | types::OID) => Type::Int(id),
            id @ (types::TEXT | types::NAME | types::CHAR | types::VARCHAR | types::JSON) => {
                Type::Text(id)
            }
            types::FLOAT4 => Type::Other(DataType::Float32),
            types::TIMESTAMPTZ => Type::Other(zone::instant_type(zone::UTC)),
            id if Type::Int(id).is_reference() => Type::Int(id),
            _ => return None,
        })
    }

    /// The type for one of Arrow.
    pub fn of(data_type: &DataType) -> Type {
        match data_type {
            DataType::Null => Type::Unknown,
            DataType::Boolean => Type::Bool,
            DataType::List(it) => Type::of(it.data_type()).known().list(),
            it if it.is_integer() => Type::Int(types::of(it)),
            it if it.is_string() => TEXT,
            it => Type::Other(it.clone()),
        }
    }

    /// The type of arrays of this type.
    pub fn list(self) -> Type {
        Type::List(Box::new(self))
    }

    /// This type, or `text` if it is unknown.
    pub fn known(self) -> Type {
        if self == Type::Unknown { TEXT } else { self }
    }

    pub fn is_reference(&self) -> bool {
        REFERENCES.iter().any(|it| *self == Type::Int(it.0))
    }

    /// The type that a client receives: the name of an object instead of a reference to it.
    pub fn sent(&self) -> Type {
        match self {
            Type::List(element) => element.sent().list(),
            Type::Unknown | Type::Record(_) => TEXT,
            _ if self.is_reference() => TEXT,
            _ => self.clone(),
        }
    }

    /// Its object id.
    pub fn id(&self) -> u32 {
        match self {
            Type::Int(id) | Type::Text(id) => *id,
            Type::List(element) => types::find(element.id()).map_or(types::JSON, |it| it.array),
            _ => types::of(&self.in_arrow()),
        }
    }

    /// The type of Arrow that holds its values.
    pub fn in_arrow(&self) -> DataType {
        match self {
            Type::Bool => DataType::Boolean,
            Type::Int(_) => DataType::Int64,
            Type::List(element) => DataType::new_list(element.in_arrow(), true),
            Type::Other(own) => own.clone(),
            Type::Unknown | Type::Text(_) | Type::Record(_) => DataType::Utf8,
        }
    }

    /// The type to which both are converted for a comparison or a union.
    ///
    /// # Errors
    /// There is none.
    pub fn common(&self, other: &Type) -> Result<Type> {
        let rank = |id: u32| {
            let widths = [types::INT2, types::INT4, types::INT8, types::OID];
            widths
                .iter()
                .position(|it| *it == id)
                .unwrap_or(widths.len())
        };
        Ok(match (self, other) {
            (Type::Unknown, it) | (it, Type::Unknown) => it.clone(),
            _ if self == other => self.clone(),
            (Type::Int(one), Type::Int(other)) => {
                Type::Int(std::cmp::max_by_key(*one, *other, |it| rank(*it)))
            }
            (Type::Text(_), Type::Text(_)) => TEXT,
            (Type::List(one), Type::List(other)) => one.common(other)?.list(),
            _ => match comparison_coercion(&self.in_arrow(), &other.in_arrow()) {
                Some(common) => Type::of(&common),
                None => {
                    return not_impl_err!(
                        "{} and {} cannot be compared",
                        self.in_arrow(),
                        other.in_arrow()
                    );
                }
            },
        })
    }
}

impl Value {
    /// The value at a position of an array of Arrow.
    ///
    /// # Errors
    /// An unsigned integer is too large for `bigint`.
    pub fn of(array: &dyn Array, at: usize) -> Result<Value> {
        Ok(match ScalarValue::try_from_array(array, at)? {
            it if it.is_null() => Value::Null,
            ScalarValue::Boolean(truth) => truth.into(),
            ScalarValue::List(list) => {
                let all = list.value(0);
                Value::List(
                    (0..all.len())
                        .map(|at| Value::of(&all, at))
                        .collect::<Result<_>>()?,
                )
            }
            it if it.data_type().is_integer() => {
                Value::Int(it.cast_to(&DataType::Int64)?.try_into()?)
            }
            it if it.data_type().is_string() => it.try_as_str().flatten().into(),
            it => Value::Other(Rc::new(it)),
        })
    }

    fn in_arrow(&self, kind: &Type) -> Result<ScalarValue> {
        Ok(match (self, kind) {
            (Value::Bool(truth), _) => (*truth).into(),
            (Value::Int(number), _) => (*number).into(),
            (Value::Text(text), _) => (&**text).into(),
            (Value::Other(own), _) => ScalarValue::clone(own),
            (Value::List(all), Type::List(element)) => {
                let all: Vec<_> = all
                    .iter()
                    .map(|it| it.in_arrow(element))
                    .collect::<Result<_>>()?;
                ScalarValue::List(ScalarValue::new_list_nullable(&all, &element.in_arrow()))
            }
            _ => kind.in_arrow().try_into()?,
        })
    }

    /// Its text, if it is one.
    pub fn text(&self) -> Option<&str> {
        match self {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Its number, if it is an integer.
    pub fn integer(&self) -> Option<i64> {
        match self {
            Value::Int(number) => Some(*number),
            _ => None,
        }
    }

    /// The elements of an array; none for `NULL`.
    pub fn elements(&self) -> &[Value] {
        match self {
            Value::List(all) => all,
            _ => &[],
        }
    }

    /// The memory that it needs at most.
    pub fn bytes(&self) -> usize {
        let own = match self {
            Value::Text(text) => text.len(),
            Value::Other(own) => own.size(),
            _ => self.elements().iter().map(Value::bytes).sum(),
        };
        size_of::<Value>() + own
    }

    /// The value in another type.
    ///
    /// # Errors
    /// It is invalid for that type.
    pub fn cast(self, from: &Type, to: &Type, objects: &Objects) -> Result<Value> {
        let invalid = |text: &str| {
            let title = objects.title(to.id().into(), None);
            exec_datafusion_err!("{} is not valid for the type {title}", excerpt(text))
        };
        Ok(match (&self, from, to) {
            (Value::Null, ..) | (Value::Text(_), _, Type::Text(_)) => self,
            _ if from == to => self,
            (Value::Int(number), _, Type::Int(id)) => match *id {
                types::INT2 if i16::try_from(*number).is_err() => {
                    return Err(invalid(&number.to_string()));
                }
                types::INT4 if i32::try_from(*number).is_err() => {
                    return Err(invalid(&number.to_string()));
                }
                _ => self,
            },
            (Value::Int(id), Type::Int(kind), Type::Text(_)) => objects.name(*kind, *id).into(),
            (Value::Text(text), _, Type::Int(kind)) => match text.trim().parse() {
                Ok(number) => Value::Int(number).cast(&BIGINT, to, objects)?,
                Err(_) if to.is_reference() => objects.resolve(*kind, text)?.into(),
                Err(_) => return Err(invalid(text)),
            },
            (Value::Text(text), _, Type::List(_)) => {
                let all = arrays::parse(text)?.into_iter().map(Value::from).collect();
                Value::List(all).cast(&TEXT.list(), to, objects)?
            }
            (Value::List(all), Type::List(from), Type::List(to)) => Value::List(
                all.iter()
                    .map(|it| it.clone().cast(from, to, objects))
                    .collect::<Result<_>>()?,
            ),
            (Value::List(_), Type::List(_), Type::Text(_)) => {
                let texts = self.cast(from, &TEXT.list(), objects)?;
                arrays::write(texts.elements().iter().map(Value::text)).into()
            }
            (_, Type::Record(_), _) => {
                return not_impl_err!("a record cannot be converted: select its fields");
            }
            _ => Value::of(
                &self.in_arrow(from)?.cast_to(&to.in_arrow())?.to_array()?,
                0,
            )?,
        })
    }
}

/// Values of one type as an array of Arrow.
///
/// # Errors
/// One has another type.
pub fn to_array(values: &[Value], kind: &Type) -> Result<ArrayRef> {
    if values.is_empty() {
        return Ok(new_empty_array(&kind.in_arrow()));
    }
    ScalarValue::iter_to_array(
        values
            .iter()
            .map(|it| it.in_arrow(kind))
            .collect::<Result<Vec<_>>>()?,
    )
}
