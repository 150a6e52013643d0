//! Results as the messages `RowDescription` and `DataRow`, with values as text or binary.

use bytes::BytesMut;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{Result, exec_datafusion_err, plan_err};
use pgwire::messages::Message;
use pgwire::messages::data::{DataRow, FieldDescription, ParameterDescription, RowDescription};

use super::wanted::Wanted;
use super::{arrays, link, types, values};
use crate::dialects::Dialect;
use crate::zone;

/// Writes a result.
pub struct Encoder {
    /// The messages before the rows: notices, the types of the parameters, and the columns.
    head: Vec<u8>,
    /// The type of each column, and whether it is binary.
    columns: Vec<(u32, bool)>,
    dialect: Dialect,
    /// `timestamptz` in the zone of the session.
    instant_type: DataType,
}

fn put(message: &impl Message, out: &mut Vec<u8>) -> Result<()> {
    let mut bytes = BytesMut::with_capacity(message.message_length() + 1);
    message
        .encode(&mut bytes)
        .map_err(|cause| exec_datafusion_err!("{cause}"))?;
    out.extend_from_slice(&bytes);
    Ok(())
}

/// The type with which an inferred parameter is described. asyncpg takes strings only for `text` and `numeric`, and its
/// programs for DataFusion's dialect pass strings for all parameters. For `numeric` it takes any number too.
fn described(kind: u32, dialect: Dialect) -> u32 {
    match types::find(kind).filter(|_| dialect == Dialect::DataFusion) {
        Some(it) if it.category == 'N' => types::NUMERIC,
        Some(_) => types::TEXT,
        None => kind,
    }
}

impl Encoder {
    /// An encoder for the result of a query whose parameters have the types `kinds`.
    ///
    /// # Errors
    /// The columns are too many for the protocol.
    pub fn new(
        columns: &[Field],
        notices: &[String],
        kinds: &[u32],
        dialect: Dialect,
        wanted: &Wanted,
    ) -> Result<Encoder> {
        let mut head = Vec::new();
        if i16::try_from(columns.len()).is_err() {
            return plan_err!("a result may have {} columns", i16::MAX);
        }
        for text in notices {
            put(&link::notice("NOTICE", "00000", text), &mut head)?;
        }
        if !wanted.needs_rows {
            put(
                &ParameterDescription::new(
                    kinds.iter().map(|it| described(*it, dialect)).collect(),
                ),
                &mut head,
            )?;
        }
        // The client keeps the description for other values of the parameters, which may change the scale.
        let has_modifiers = kinds.is_empty();
        let field = |(at, column): (usize, &Field)| {
            let (kind, modifier) = types::of_column(column, dialect);
            FieldDescription::new(
                column.name().replace('\0', "\u{fffd}"),
                0,
                0,
                kind,
                types::find(kind).map_or(-1, |it| it.bytes),
                if has_modifiers { modifier } else { -1 },
                types::is_binary(&wanted.formats, at).into(),
            )
        };
        let fields: Vec<_> = columns.iter().enumerate().map(field).collect();
        let columns = fields
            .iter()
            .map(|it| (it.type_id, it.format_code == 1))
            .collect();
        put(&RowDescription::new(fields), &mut head)?;
        Ok(Encoder {
            head,
            columns,
            dialect,
            instant_type: zone::instant_type(wanted.zone.as_deref().unwrap_or(zone::UTC)),
        })
    }

    /// The messages before the rows.
    pub fn head(&self) -> &[u8] {
        &self.head
    }

    /// Appends rows.
    ///
    /// # Errors
    /// A value is beyond the range of PostgreSQL's type.
    pub fn write_rows(&self, batch: &RecordBatch, out: &mut Vec<u8>) -> Result<()> {
        let mut rows = vec![BytesMut::new(); batch.num_rows()];
        for (array, &(kind, is_binary)) in batch.columns().iter().zip(&self.columns) {
            let array = match (kind, types::element(kind).map(|it| it.id)) {
                (types::TIMESTAMPTZ, _) => &cast(array, &self.instant_type)?,
                (_, Some(types::TIMESTAMPTZ)) => {
                    &cast(array, &DataType::new_list(self.instant_type.clone(), true))?
                }
                _ => array,
            };
            let all = values::encode(array, kind, is_binary, self.dialect)?;
            for (row, value) in rows.iter_mut().zip(all) {
                arrays::put_value(value.as_deref(), row);
            }
        }
        rows.into_iter()
            .try_for_each(|it| put(&DataRow::new(it, self.columns.len() as i16), out))
    }
}
