//! PostgreSQL's types, by their object ids.

use datafusion::arrow::datatypes::{DataType, Field};

use crate::dialects::Dialect;
use crate::functions::tag;

pub const BOOL: u32 = 16;
pub const BYTEA: u32 = 17;
pub const CHAR: u32 = 18;
pub const NAME: u32 = 19;
pub const INT8: u32 = 20;
pub const INT2: u32 = 21;
pub const INT4: u32 = 23;
pub const TEXT: u32 = 25;
pub const OID: u32 = 26;
pub const JSON: u32 = 114;
pub const FLOAT4: u32 = 700;
pub const FLOAT8: u32 = 701;
pub const UNKNOWN: u32 = 705;
pub const TEXT_ARRAY: u32 = 1009;
pub const BPCHAR: u32 = 1042;
pub const VARCHAR: u32 = 1043;
pub const DATE: u32 = 1082;
pub const TIME: u32 = 1083;
pub const TIMESTAMP: u32 = 1114;
pub const TIMESTAMPTZ: u32 = 1184;
pub const INTERVAL: u32 = 1186;
pub const NUMERIC: u32 = 1700;
pub const UUID: u32 = 2950;
pub const JSONB: u32 = 3802;

/// A type other than an array.
pub struct Type {
    pub id: u32,
    /// Its internal name, and that in SQL.
    pub name: &'static str,
    pub title: &'static str,
    /// Bytes of a value; -1 if they vary.
    pub bytes: i16,
    /// The id of its arrays.
    pub array: u32,
    /// Its letter in `pg_type.typcategory`.
    pub category: char,
}

const fn row(
    id: u32,
    name: &'static str,
    title: &'static str,
    bytes: i16,
    array: u32,
    category: char,
) -> Type {
    Type {
        id,
        name,
        title,
        bytes,
        array,
        category,
    }
}

#[rustfmt::skip]
pub const ALL: &[Type] = &[
    row(BOOL, "bool", "boolean", 1, 1000, 'B'),
    row(BYTEA, "bytea", "bytea", -1, 1001, 'U'),
    row(CHAR, "char", "\"char\"", 1, 1002, 'Z'),
    row(NAME, "name", "name", 64, 1003, 'S'),
    row(INT8, "int8", "bigint", 8, 1016, 'N'),
    row(INT2, "int2", "smallint", 2, 1005, 'N'),
    row(INT4, "int4", "integer", 4, 1007, 'N'),
    row(TEXT, "text", "text", -1, 1009, 'S'),
    row(OID, "oid", "oid", 4, 1028, 'N'),
    row(JSON, "json", "json", -1, 199, 'U'),
    row(FLOAT4, "float4", "real", 4, 1021, 'N'),
    row(FLOAT8, "float8", "double precision", 8, 1022, 'N'),
    row(BPCHAR, "bpchar", "character", -1, 1014, 'S'),
    row(VARCHAR, "varchar", "character varying", -1, 1015, 'S'),
    row(DATE, "date", "date", 4, 1182, 'D'),
    row(TIME, "time", "time without time zone", 8, 1183, 'D'),
    row(TIMESTAMP, "timestamp", "timestamp without time zone", 8, 1115, 'D'),
    row(TIMESTAMPTZ, "timestamptz", "timestamp with time zone", 8, 1185, 'D'),
    row(INTERVAL, "interval", "interval", 16, 1187, 'T'),
    row(NUMERIC, "numeric", "numeric", -1, 1231, 'N'),
    row(UUID, "uuid", "uuid", 16, 2951, 'U'),
    row(JSONB, "jsonb", "jsonb", -1, 3807, 'U'),
];

/// Stands for `numeric` without a scale. In the dialect of PostgreSQL, its values have no zeros at their end.
pub const ANY_NUMERIC: DataType = DataType::Decimal128(38, 18);

/// Binary dates and times count from 2000-01-01, which is this long after 1970.
pub const EPOCH_DAYS: i32 = 10_957;
pub const EPOCH_MICROS: i64 = EPOCH_DAYS as i64 * 86_400_000_000;
/// The sign of a negative `numeric`.
const NEGATIVE: i16 = 0x4000;

/// The type with an id.
pub fn find(id: u32) -> Option<&'static Type> {
    ALL.iter().find(|it| it.id == id)
}

/// The type of the elements, if `id` is that of an array.
pub fn element(id: u32) -> Option<&'static Type> {
    ALL.iter().find(|it| it.array == id)
}

/// As [`of`], but a list of plain values is an array.
pub fn with_arrays(data_type: &DataType) -> u32 {
    match data_type {
        DataType::List(it) | DataType::LargeList(it) | DataType::FixedSizeList(it, _)
            if !it.data_type().is_nested() =>
        {
            find(of(it.data_type())).map_or(JSON, |it| it.array)
        }
        _ => of(data_type),
    }
}

/// The type of a column, and its modifier: the digits of a `numeric`, or -1.
pub fn of_column(field: &Field, dialect: Dialect) -> (u32, i32) {
    let kind = tag::of(field).unwrap_or_else(|| match dialect {
        Dialect::Postgres => with_arrays(field.data_type()),
        Dialect::DataFusion => of(field.data_type()),
    });
    match *field.data_type() {
        ref own @ DataType::Decimal128(digits, scale @ 0..) if *own != ANY_NUMERIC => {
            (kind, (i32::from(digits) << 16 | i32::from(scale)) + 4)
        }
        _ => (kind, -1),
    }
}

/// The type that holds the values of one of Arrow.
pub fn of(data_type: &DataType) -> u32 {
    use DataType as T;
    match data_type {
        T::Dictionary(_, values) => of(values),
        T::Boolean => BOOL,
        T::Int8 | T::UInt8 | T::Int16 => INT2,
        T::UInt16 | T::Int32 => INT4,
        // `row_number()` is unsigned.
        T::UInt32 | T::Int64 | T::UInt64 => INT8,
        T::Float16 | T::Float32 => FLOAT4,
        T::Float64 => FLOAT8,
        T::Date32 | T::Date64 => DATE,
        T::Time32(_) | T::Time64(_) => TIME,
        T::Timestamp(_, None) => TIMESTAMP,
        T::Timestamp(..) => TIMESTAMPTZ,
        T::Interval(_) | T::Duration(_) => INTERVAL,
        _ if data_type.is_numeric() => NUMERIC,
        _ if data_type.is_binary() => BYTEA,
        _ if data_type.is_nested() => JSON,
        _ => TEXT,
    }
}

/// Whether the value at a position is binary, by the format codes of a message: none, one for all, or one for each.
pub fn is_binary(formats: &[i16], at: usize) -> bool {
    formats.get(at).or(formats.first()) == Some(&1)
}

/// The binary form of a decimal number: its count of digits in base 10,000, the power of the first, its sign and scale.
pub fn encode_numeric(text: &str) -> Vec<u8> {
    let digits = text.trim_start_matches('-');
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let [before, after] = [whole, fraction].map(|it| it.len().next_multiple_of(4));
    let padded = format!("{whole:0>before$}{fraction:0<after$}");
    let groups = padded.as_bytes().chunks(4).map(|it| {
        it.iter()
            .fold(0, |sum, digit| sum * 10 + i16::from(digit - b'0'))
    });
    let zeros = groups.clone().take_while(|it| *it == 0).count();
    let head = [
        (groups.len() - zeros) as i16,
        (before / 4) as i16 - 1 - zeros as i16,
        NEGATIVE * i16::from(text.starts_with('-')),
        fraction.len() as i16,
    ];
    head.into_iter()
        .chain(groups.skip(zeros))
        .flat_map(i16::to_be_bytes)
        .collect()
}

/// The reverse of [`encode_numeric`]; `None` for a number that is invalid or too long for any decimal type.
pub fn decode_numeric(bytes: &[u8]) -> Option<String> {
    let words: Vec<_> = bytes
        .as_chunks()
        .0
        .iter()
        .map(|it| i16::from_be_bytes(*it))
        .collect();
    let [
        _,
        power @ -20..20,
        sign @ (0 | NEGATIVE),
        scale @ 0..80,
        ref groups @ ..,
    ] = words[..]
    else {
        return None;
    };
    let group = |at: i16| {
        format!(
            "{:04}",
            usize::try_from(power - at)
                .ok()
                .and_then(|it| groups.get(it))
                .unwrap_or(&0)
        )
    };
    let (whole, fraction): (String, String) = (
        (0..=power.max(0)).rev().map(group).collect(),
        (-20..0).rev().map(group).collect(),
    );
    let (sign, whole) = (
        if sign == 0 { "" } else { "-" },
        whole.trim_start_matches('0'),
    );
    let text = format!("{sign}{whole:0>1}.{}", &fraction[..scale as usize]);
    Some(text.trim_end_matches('.').to_owned())
}
