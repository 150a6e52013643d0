//! Results as the messages `RowDescription` and `DataRow`, with values as text or binary.

use std::collections::BTreeMap;

use bytes::BytesMut;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Field;
use datafusion::common::{Result, exec_datafusion_err, plan_err};
use pgwire::messages::Message;
use pgwire::messages::data::{DataRow, FieldDescription, RowDescription};
use serde::{Deserialize, Serialize};

use super::{arrays, types, values};
use crate::request::Dialect;

/// Begins the comment with [`Wanted`]. It follows the query, because the node examines the first words.
const MARK: &str = "\n-- postgres ";

/// What a session requests with a query.
#[derive(Clone, Serialize, Deserialize)]
pub struct Wanted {
    /// False: only the columns.
    pub needs_rows: bool,
    /// The format codes of the columns.
    pub formats: Vec<i16>,
    /// The result of `current_user`. It grants no permissions.
    pub user: String,
    /// The dialect and the time zone, if the session has set them.
    pub dialect: Option<Dialect>,
    pub zone: Option<String>,
    /// The values of the session's settings, by their names in lower case.
    pub settings: BTreeMap<String, String>,
}

impl Wanted {
    /// The text for the node.
    pub fn append_to(&self, sql: &str) -> String {
        format!("{sql}{MARK}{}", serde_json::json!(self))
    }

    /// The reverse of [`append_to`](Self::append_to).
    pub fn take(text: &mut String) -> Option<Wanted> {
        let (sql, json) = text.rsplit_once(MARK)?;
        let wanted = serde_json::from_str(json).ok()?;
        text.truncate(sql.len());
        Some(wanted)
    }
}

/// Writes a result. It has the name and the type of each column, and whether it is binary.
pub struct Encoder(Vec<(String, u32, bool)>, Dialect);

fn put(message: &impl Message, out: &mut Vec<u8>) -> Result<()> {
    let mut bytes = BytesMut::with_capacity(message.message_length() + 1);
    message
        .encode(&mut bytes)
        .map_err(|cause| exec_datafusion_err!("{cause}"))?;
    out.extend_from_slice(&bytes);
    Ok(())
}

impl Encoder {
    /// An encoder for these columns.
    ///
    /// # Errors
    /// They are too many for the protocol.
    pub fn new(columns: &[Field], formats: &[i16], dialect: Dialect) -> Result<Encoder> {
        if i16::try_from(columns.len()).is_err() {
            return plan_err!("a result may have {} columns", i16::MAX);
        }
        let columns = columns.iter().enumerate().map(|(at, it)| {
            (
                it.name().replace('\0', "\u{fffd}"),
                types::of_column(it, dialect).0,
                types::is_binary(formats, at),
            )
        });
        Ok(Encoder(columns.collect(), dialect))
    }

    /// Appends the description of the columns.
    pub fn write_columns(&self, out: &mut Vec<u8>) -> Result<()> {
        let field = |(name, kind, is_binary): &(String, u32, bool)| {
            let bytes = types::find(*kind).map_or(-1, |it| it.bytes);
            FieldDescription::new(name.clone(), 0, 0, *kind, bytes, -1, (*is_binary).into())
        };
        put(
            &RowDescription::new(self.0.iter().map(field).collect()),
            out,
        )
    }

    /// Appends rows.
    ///
    /// # Errors
    /// A value is beyond the range of PostgreSQL's type.
    pub fn write_rows(&self, batch: &RecordBatch, out: &mut Vec<u8>) -> Result<()> {
        let mut rows = vec![BytesMut::new(); batch.num_rows()];
        for (array, &(_, kind, is_binary)) in batch.columns().iter().zip(&self.0) {
            let all = values::encode(array, kind, is_binary, self.1)?;
            for (row, value) in rows.iter_mut().zip(all) {
                arrays::put_value(value.as_deref(), row);
            }
        }
        rows.into_iter()
            .try_for_each(|it| put(&DataRow::new(it, self.0.len() as i16), out))
    }
}
