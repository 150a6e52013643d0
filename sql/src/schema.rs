//! The columns of a table that consists of several files.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::common::{Result, plan_err};

use crate::files::InputFile;

/// Checks that all files have the same columns in the same order. Empty files have none, and are ignored.
///
/// # Errors
/// They differ.
pub fn check_names(files: &[InputFile], schemas: &[SchemaRef]) -> Result<()> {
    let names = |schema: &SchemaRef| {
        schema
            .fields()
            .iter()
            .map(|field| field.name().clone())
            .collect::<Vec<_>>()
    };
    let paths = files.iter().map(|file| file.path.display());
    let mut all = paths
        .zip(schemas.iter().map(names))
        .filter(|(_, names)| !names.is_empty());
    if let Some((first, expected)) = all.next()
        && let Some((path, names)) = all.find(|(_, names)| *names != expected)
    {
        return plan_err!(
            "{path} has other columns than {first}: {names:?} instead of {expected:?}"
        );
    }
    Ok(())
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
    // A column that is empty in the first rows may have values later.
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
            (one, other) if one.is_numeric() && other.is_numeric() => DataType::Float64,
            _ => DataType::Utf8,
        });
    }
}
