//! The columns of a table that consists of several files.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};

/// A name without its letter case and surrounding blanks. Names with equal folds denote the same column.
pub fn fold(name: &str) -> String {
    name.trim().to_lowercase()
}

/// All columns of the schemas, each with a type that can hold its values in all files.
pub fn merge(schemas: &[SchemaRef]) -> SchemaRef {
    let mut fields: Vec<Field> = Vec::new();
    for schema in schemas {
        let earlier = fields.len();
        for field in schema.fields() {
            match fields[..earlier]
                .iter_mut()
                .find(|known| known.name() == field.name())
            {
                Some(known) => widen(known, field),
                None => fields.push(Field::new(field.name(), field.data_type().clone(), true)),
            }
        }
    }
    for field in fields
        .iter_mut()
        .filter(|field| field.data_type().is_null())
    {
        field.set_data_type(DataType::Utf8);
    }
    Arc::new(Schema::new(fields))
}

fn widen(field: &mut Field, other: &Field) {
    if field.try_merge(other).is_err() {
        field.set_data_type(match (field.data_type(), other.data_type()) {
            (one, other) if one.is_integer() && other.is_integer() => DataType::Int64,
            (DataType::Timestamp(one, zone), DataType::Timestamp(other, _)) => {
                DataType::Timestamp(*one.max(other), zone.clone())
            }
            (one, other) if one.is_numeric() && other.is_numeric() => DataType::Float64,
            _ => DataType::Utf8,
        });
    }
}
