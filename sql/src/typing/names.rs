//! The types that names stand for, where DataFusion lacks a name or the dialects differ.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef, TimeUnit};
use datafusion::common::Result;
use datafusion::logical_expr::planner::TypePlanner;
use datafusion::sql::sqlparser::ast::{DataType as Name, ExactNumberInfo, TimezoneInfo};

use super::place::Typing;
use crate::dialects::Dialect;
use crate::postgres::types::ANY_NUMERIC;

impl Typing {
    fn data_type(&self, name: &Name) -> Option<DataType> {
        let is_postgres = self.dialect == Dialect::Postgres;
        Some(match name {
            Name::Timestamp(digits, info) => {
                let unit = match digits {
                    Some(0) => TimeUnit::Second,
                    Some(3) => TimeUnit::Millisecond,
                    Some(6) => TimeUnit::Microsecond,
                    None if is_postgres => TimeUnit::Microsecond,
                    None | Some(9) => TimeUnit::Nanosecond,
                    _ => return None,
                };
                let has_zone = matches!(info, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone);
                DataType::Timestamp(unit, has_zone.then(|| self.zone.as_str().into()))
            }
            Name::Float(ExactNumberInfo::None | ExactNumberInfo::Precision(25..))
                if is_postgres =>
            {
                DataType::Float64
            }
            Name::Numeric(ExactNumberInfo::None) | Name::Decimal(ExactNumberInfo::None)
                if is_postgres =>
            {
                ANY_NUMERIC
            }
            Name::JSON | Name::JSONB | Name::CharacterVarying(_) | Name::Character(_) => {
                DataType::Utf8
            }
            // Keys and files have UUIDs as texts.
            Name::Uuid => DataType::Utf8,
            Name::Custom(name, _) if name.to_string().eq_ignore_ascii_case("bpchar") => {
                DataType::Utf8
            }
            _ => return None,
        })
    }
}

impl TypePlanner for Typing {
    fn plan_type_field(&self, name: &Name) -> Result<Option<FieldRef>> {
        Ok(self
            .data_type(name)
            .map(|it| Arc::new(Field::new("", it, true))))
    }
}
