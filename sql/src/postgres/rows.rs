//! Results as the messages `RowDescription` and `DataRow`, with values as text or binary.

use std::collections::BTreeMap;

use bytes::BytesMut;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{Result, exec_datafusion_err, plan_err};
use pgwire::messages::Message;
use pgwire::messages::data::{DataRow, FieldDescription, ParameterDescription, RowDescription};
use serde::{Deserialize, Serialize};

use super::parameters::Parameter;
use super::{arrays, link, types, values};
use crate::plan::Plan;
use crate::request::{Dialect, Request};
use crate::zone;

/// Begins the comment with [`Wanted`]. It follows the query, because the node examines the first words.
const MARK: &str = "\n-- postgres ";

/// What a session requests with a query.
#[derive(Clone, Serialize, Deserialize)]
pub struct Wanted {
    /// False: only the columns.
    pub needs_rows: bool,
    /// The format codes of the columns.
    pub formats: Vec<i16>,
    pub parameters: Vec<Parameter>,
    /// The result of `current_user`. It grants no permissions.
    pub user: String,
    /// The dialect, if the session has set one.
    pub dialect: Option<Dialect>,
    /// The time zone, as Arrow names it.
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

impl Encoder {
    /// An encoder for the result of a plan whose parameters have the types `kinds`.
    ///
    /// # Errors
    /// The columns are too many for the protocol.
    pub fn new(plan: &Plan, kinds: &[u32], request: &Request, wanted: &Wanted) -> Result<Encoder> {
        let (columns, mut head) = (plan.columns()?, Vec::new());
        if i16::try_from(columns.len()).is_err() {
            return plan_err!("a result may have {} columns", i16::MAX);
        }
        for text in &plan.notices {
            put(&link::notice("NOTICE", "00000", text), &mut head)?;
        }
        if !wanted.needs_rows {
            put(&ParameterDescription::new(kinds.to_vec()), &mut head)?;
        }
        // The client keeps the description for other values of the parameters, which may change the scale.
        let has_modifiers = kinds.is_empty();
        let field = |(at, column): (usize, &Field)| {
            let (kind, modifier) = types::of_column(column, request.dialect);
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
            dialect: request.dialect,
            instant_type: zone::instant_type(&request.zone),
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
