//! The values in the message `Bind`, converted to text.

use chrono::{DateTime, NaiveDate};
use pgwire::messages::extendedquery::Bind;

use super::link::{Failure, Result, UNSUPPORTED, VIOLATION};
use super::parameters::Parameter;
use super::{arrays, types};

/// The parameters of a statement, from the types that the client has `declared` and those that were `described` to it.
pub fn decode(bind: &Bind, declared: &[u32], described: &[u32]) -> Result<Vec<Parameter>> {
    if bind.parameters.len() != declared.len() {
        let (needed, count) = (declared.len(), bind.parameters.len());
        let message = format!("the statement has {needed} parameters, not {count}");
        return Err(Failure::new(VIOLATION, message));
    }
    let parameter = |at: usize| {
        let (value, number) = (bind.parameters[at].as_deref(), at + 1);
        let is_binary = types::is_binary(&bind.parameter_format_codes, at);
        let kind = match (declared[at], described.get(at)) {
            (0, Some(kind)) if is_binary => *kind,
            // A `Buffer` of node-postgres.
            (0, None) if is_binary && value.is_some_and(|it| str::from_utf8(it).is_err()) => {
                types::BYTEA
            }
            (kind, _) => kind,
        };
        if kind != 0 && types::find(kind).or(types::element(kind)).is_none() {
            let message = format!(
                "the type {kind} of the parameter ${number} is not supported: send a text, a number or a time"
            );
            return Err(Failure::new(UNSUPPORTED, message));
        }
        let text = value.map(|it| {
            as_text(if is_binary { kind } else { types::TEXT }, it).ok_or_else(|| {
                let message = format!("the parameter ${number} is not valid for its type");
                Failure::new("22P02", message)
            })
        });
        // These descriptions stand for other types too, so the type is inferred again.
        let is_open = declared[at] == 0 && matches!(kind, types::NUMERIC | types::TEXT);
        Ok(Parameter {
            kind: if is_open { 0 } else { kind },
            text: text.transpose()?,
        })
    };
    (0..declared.len()).map(parameter).collect()
}

/// The text of a binary value.
fn as_text(kind: u32, bytes: &[u8]) -> Option<String> {
    let integer = |bytes: &[u8]| {
        (bytes.len() <= 8).then(|| {
            let (first, rest) = bytes.split_first()?;
            Some(rest.iter().fold(i64::from(first.cast_signed()), |sum, it| {
                sum << 8 | i64::from(*it)
            }))
        })?
    };
    let time =
        || DateTime::from_timestamp_micros(integer(bytes)?.checked_add(types::EPOCH_MICROS)?);
    let hex = || String::from_iter(bytes.iter().map(|it| format!("{it:02x}")));
    if let Some(element) = types::element(kind) {
        let text =
            |it: Option<&[u8]>| it.map_or(Some(None), |it| as_text(element.id, it).map(Some));
        let all: Option<Vec<_>> = arrays::decode(bytes)?.into_iter().map(text).collect();
        return Some(arrays::write(all?.into_iter()));
    }
    Some(match kind {
        types::OID => u32::from_be_bytes(bytes.try_into().ok()?).to_string(),
        types::UUID if bytes.len() == 16 => {
            let digits = hex();
            [0..8, 8..12, 12..16, 16..20, 20..32]
                .map(|it| &digits[it])
                .join("-")
        }
        types::JSONB => as_text(types::TEXT, bytes.strip_prefix(&[1])?)?,
        types::BOOL | types::INT2 | types::INT4 | types::INT8 => integer(bytes)?.to_string(),
        types::FLOAT4 => f32::from_be_bytes(bytes.try_into().ok()?).to_string(),
        types::FLOAT8 => f64::from_be_bytes(bytes.try_into().ok()?).to_string(),
        types::NUMERIC => types::decode_numeric(bytes)?,
        types::BYTEA => format!("\\x{}", hex()),
        types::DATE => NaiveDate::from_epoch_days(
            i32::try_from(integer(bytes)?)
                .ok()?
                .checked_add(types::EPOCH_DAYS)?,
        )?
        .to_string(),
        types::TIME => time()?.time().to_string(),
        types::TIMESTAMP => time()?.naive_utc().to_string(),
        types::TIMESTAMPTZ => format!("{}Z", time()?.naive_utc()),
        types::INTERVAL => format!(
            "{} months {} days {} microseconds",
            integer(bytes.get(12..)?)?,
            integer(&bytes[8..12])?,
            integer(&bytes[..8])?
        ),
        _ => str::from_utf8(bytes).ok()?.to_owned(),
    })
}
