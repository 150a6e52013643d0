//! The lists `marline_…`, from which `views.sql` derives the catalogs.

use datafusion::arrow::datatypes::Field;

use super::objects::{self, Objects, Table};
use super::values::{Row, Value};
use crate::postgres::literals::RESERVED;
use crate::postgres::types;
use crate::postgres::variables::VERSION;

/// The columns that [`storage`] adds to a row.
macro_rules! with_storage {
    ($columns:literal) => {
        concat!(
            $columns,
            r#", type oid, udt name, bytes int2, align "char", storage "char", sorted oid"#
        )
    };
}

/// A list: its columns with their types, and the function that returns its rows.
pub type List = (&'static str, fn(&Objects) -> Vec<Row>);

/// The list with a name.
pub fn find(name: &str) -> Option<List> {
    Some(match name.strip_prefix("marline_")? {
        "session" => ("login name, db name, release text", |it| {
            vec![[&*it.user, &it.database, VERSION].map(Value::from).into()]
        }),
        "settings" => ("name text, setting text", |it| {
            let all = it.settings.iter();
            all.map(|(name, value)| [&**name, value].map(Value::from).into())
                .collect()
        }),
        "keywords" => ("word text", |_| {
            RESERVED.split(' ').map(|it| [it.into()].into()).collect()
        }),
        "functions" => ("oid oid, name name", |_| {
            objects::functions()
                .map(|(id, name)| [id.into(), name.into()].into())
                .collect()
        }),
        "tables" => (r#"oid oid, name name, kind "char", query text"#, |it| {
            let row = |it: &Table| {
                let kind = if it.query.is_some() { "v" } else { "r" };
                [
                    it.id.into(),
                    (*it.name).into(),
                    kind.into(),
                    it.query.clone().into(),
                ]
                .into()
            };
            it.tables.iter().map(row).collect()
        }),
        "columns" => (
            with_storage!(
                "oid oid, owner name, number int2, name name, is_required bool, modifier int4, digits int4, scale int4"
            ),
            columns,
        ),
        "types" => (
            with_storage!(
                r#"element oid, list oid, category "char", i regproc, o regproc, r regproc, s regproc"#
            ),
            all_types,
        ),
        _ => return None,
    })
}

/// The id and the name of a type, the length, alignment and storage of its values, and its collation.
fn storage(id: u32) -> [Value; 6] {
    let (own, element) = (types::find(id), types::element(id));
    let name = own
        .map(|it| it.name.to_owned())
        .or(element.map(|it| format!("_{}", it.name)));
    let (bytes, plain) = (own.map_or(-1, |it| it.bytes), own.or(element));
    let align = match (plain.map_or(-1, |it| it.bytes), own.is_some()) {
        (1 | 64, true) => "c",
        (2, true) => "s",
        _ if id == types::UUID => "c",
        (8 | 16, _) if plain.is_some_and(|it| it.id != types::UUID) => "d",
        _ => "i",
    };
    let storage = match bytes {
        _ if id == types::NUMERIC => "m",
        -1 => "x",
        _ => "p",
    };
    let collation: u32 = match plain {
        Some(it) if it.id == types::NAME => 950,
        Some(it) if it.category == 'S' => 100,
        _ => 0,
    };
    [
        id.into(),
        name.into(),
        Value::Int(bytes.into()),
        align.into(),
        storage.into(),
        collation.into(),
    ]
}

fn all_types(_: &Objects) -> Vec<Row> {
    let functions: Vec<_> = objects::functions().collect();
    let row = |id: u32, element: u32, array: u32, category: char, name: &str| -> Row {
        let own = [element.into(), array.into(), category.to_string().into()];
        let conversions = ["in", "out", "recv", "send"].map(|role| {
            let name = objects::function_name(name, role);
            functions
                .iter()
                .find(|it| it.1 == name)
                .map(|it| it.0)
                .into()
        });
        own.into_iter()
            .chain(conversions)
            .chain(storage(id))
            .collect()
    };
    let plain = types::ALL
        .iter()
        .map(|it| row(it.id, 0, it.array, it.category, it.name));
    let arrays = types::ALL
        .iter()
        .map(|it| row(it.array, it.id, 0, 'A', "array"));
    plain.chain(arrays).collect()
}

/// The columns of all tables. A table that has not been surveyed has a single row, with pending values.
fn columns(objects: &Objects) -> Vec<Row> {
    let describe = |table: &Table, number: u32, field: &Field| {
        let (kind, modifier) = types::of_column(field, objects.dialect);
        let digits = objects::digits(modifier.into());
        let own = [
            number.into(),
            field.name().clone().into(),
            (table.query.is_none() && !field.is_nullable()).into(),
            Value::Int(modifier.into()),
            digits.map(|it| Value::Int(it.0)).into(),
            digits.map(|it| Value::Int(it.1)).into(),
        ];
        [own, storage(kind)]
    };
    let mut rows = Vec::new();
    for (index, table) in objects.tables.iter().enumerate() {
        let all: Vec<_> = match &table.columns {
            Some(fields) => (1..)
                .zip(fields)
                .map(|(number, it)| describe(table, number, it))
                .collect(),
            None => vec![[(); 2].map(|()| [(); 6].map(|()| Value::Pending(index)))],
        };
        let owner = [table.id.into(), (*table.name).into()];
        rows.extend(all.into_iter().map(|it| {
            owner
                .iter()
                .chain(it.as_flattened())
                .cloned()
                .collect::<Row>()
        }));
    }
    rows
}
