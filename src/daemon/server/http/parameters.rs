//! The parameters of a request below `/v1/`, and the fields of its body.
//!
//! A route *takes* each name that it honours. The request is rejected if a name is left over or repeated, so a
//! parameter such as `?nx` is never ignored. Names are equal in any letter case. Those that begin with `_` are skipped:
//! clients add them to bypass caches.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::text::to_utf8;
use crate::wire::http::{Method, Request, Response, pairs, percent_decoded, problem};
use crate::wire::number::parse_u64;

/// The names of an expiry in seconds.
const TTL_NAMES: [&str; 3] = ["ttl", "ex", "expire"];
/// The paths below `/v1/` that concern no database.
const WITHOUT_DATABASE: [&str; 2] = ["/v1/cluster", "/v1/nodes"];

/// Values by their names, which a route has not taken yet.
#[derive(Debug)]
pub(super) struct Parameters<V> {
    /// What errors call a name.
    noun: &'static str,
    /// By the name in lower case.
    values: BTreeMap<String, V>,
    /// The names that the route has asked for.
    known: Vec<&'static str>,
}

/// The decoded parameters of a query.
pub(super) type Query = Parameters<Vec<u8>>;
/// The fields of a JSON object.
pub(super) type Fields<'b> = Parameters<&'b RawValue>;

impl<V> Parameters<V> {
    fn new(noun: &'static str) -> Parameters<V> {
        Parameters {
            noun,
            values: BTreeMap::new(),
            known: Vec::new(),
        }
    }

    fn add(&mut self, name: &str, value: V) -> Result<(), Response> {
        if !name.starts_with('_')
            && self
                .values
                .insert(name.to_ascii_lowercase(), value)
                .is_some()
        {
            let reason = format!("the {} '{name:.40}' is repeated", self.noun);
            return Err(problem(400, &reason));
        }
        Ok(())
    }

    /// Returns the value of a name, which the caller must honour.
    pub(super) fn take(&mut self, name: &'static str) -> Option<V> {
        self.known.push(name);
        self.values.remove(name)
    }

    /// Rejects the request if a name was not taken.
    pub(super) fn finish(self) -> Result<(), Response> {
        let Some(name) = self.values.keys().next() else {
            return Ok(());
        };
        let known = match self.known.is_empty() {
            true => "none".to_owned(),
            false => format!("only {}", self.known.join(", ")),
        };
        let reason = format!(
            "unknown {} '{name:.40}': this request accepts {known}",
            self.noun
        );
        Err(problem(400, &reason))
    }
}

impl Query {
    /// The parameters of a request. Outside of `/v1/` there are none: probes and browsers add their own.
    pub(super) fn of(request: &Request) -> Result<Query, Response> {
        let mut query = Query::new("parameter");
        if !is_api(request) {
            return Ok(query);
        }
        let decoded = |text: &str| {
            let bytes = percent_decoded(&text.replace('+', " "));
            bytes.ok_or_else(|| problem(400, "the percent-encoding of the query is malformed"))
        };
        for (name, value) in pairs(&request.query).filter(|pair| *pair != ("", "")) {
            query.add(&String::from_utf8_lossy(&decoded(name)?), decoded(value)?)?;
        }
        Ok(query)
    }

    /// Takes the database that `?db=` selects, unless it is 0.
    pub(super) fn database(&mut self, request: &Request) -> Result<Option<u64>, Response> {
        if WITHOUT_DATABASE.contains(&request.path.as_str()) {
            return Ok(None);
        }
        let Some(text) = self.take("db") else {
            return Ok(None);
        };
        match String::from_utf8_lossy(&text).parse() {
            Ok(0) => Ok(None),
            Ok(db) => Ok(Some(db)),
            Err(_) => Err(problem(400, "'db' must be the number of one database")),
        }
    }

    /// Takes `?maps=`, and returns whether it asks for [tagged maps](super::json::tag_maps).
    pub(super) fn tags_maps(&mut self) -> Result<bool, Response> {
        match self.take("maps").as_deref() {
            None | Some(b"objects") => Ok(false),
            Some(b"tagged") => Ok(true),
            Some(_) => Err(problem(400, "'maps' must be objects or tagged")),
        }
    }

    /// Takes the seconds after which a key expires, also from the `fields` of a JSON body.
    pub(super) fn ttl(
        &mut self,
        mut fields: Option<&mut Fields<'_>>,
    ) -> Result<Option<u64>, Response> {
        let mut all = Vec::new();
        for name in TTL_NAMES {
            if let Some(text) = self.take(name) {
                all.push(seconds(name, &text)?);
            }
            let field = fields.as_mut().and_then(|fields| fields.take(name));
            if let Some(json) = field.filter(|json| json.get() != "null") {
                all.push(seconds(name, json.get().as_bytes())?);
            }
        }
        all.dedup();
        match all[..] {
            [] | [_] => Ok(all.pop()),
            _ => Err(problem(
                400,
                "the request has two different values for 'ttl'",
            )),
        }
    }
}

impl<'b> Fields<'b> {
    /// The fields of a body. `expected` describes the body, for the response to one that is no JSON object.
    pub(super) fn of(body: &'b [u8], expected: &str) -> Result<Fields<'b>, Response> {
        let members = members(body).ok_or_else(|| problem(400, expected))?;
        let mut fields = Fields::new("field");
        for (name, value) in members {
            fields.add(&name, value)?;
        }
        Ok(fields)
    }
}

fn is_api(request: &Request) -> bool {
    request.path.starts_with("/v1/")
}

/// Rejects the fields in the body of a request whose method uses no body, such as a condition of `DELETE`.
pub(super) fn check_unused_body(request: &Request) -> Result<(), Response> {
    let uses_none = matches!(request.method, Method::Get | Method::Head | Method::Delete);
    if is_api(request) && uses_none && !request.body.trim_ascii().is_empty() {
        Fields::of(&to_utf8(&request.body), "this request accepts no body")?.finish()?;
    }
    Ok(())
}

/// The members of a JSON object, including those with a repeated name, of which a map would keep only the last.
fn members(json: &[u8]) -> Option<Vec<(String, &RawValue)>> {
    let mut rest = json.trim_ascii().strip_prefix(b"{")?.trim_ascii_start();
    let mut members = Vec::new();
    while rest != b"}" {
        if !members.is_empty() {
            rest = rest.strip_prefix(b",")?;
        }
        let (name, after_name) = first_value(rest)?;
        let (value, after_value) = first_value(after_name.strip_prefix(b":")?)?;
        members.push((serde_json::from_str(name.get()).ok()?, value));
        rest = after_value;
    }
    Some(members)
}

/// The JSON value at the beginning of a text, and the text after it and its blanks.
fn first_value(json: &[u8]) -> Option<(&RawValue, &[u8])> {
    let mut values = serde_json::Deserializer::from_slice(json).into_iter::<&RawValue>();
    let value = values.next()?.ok()?;
    Some((value, json[values.byte_offset()..].trim_ascii_start()))
}

fn seconds(name: &str, text: &[u8]) -> Result<u64, Response> {
    let reason = || format!("'{name}' must be a number of seconds, at least 1");
    let seconds = parse_u64(text).filter(|&seconds| seconds > 0);
    seconds.ok_or_else(|| problem(400, &reason()))
}
