//! From a request to what it asks for.
//!
//! | path | methods | |
//! |---|---|---|
//! | `/v1/kv/KEY` | GET HEAD PUT DELETE | a value as it is, with conditions and `?ttl=SECONDS` |
//! | `/v1/KEY` | GET POST DELETE | the same in JSON |
//! | `/v1/keys` | GET | `?prefix=&cursor=&limit=` |
//! | `/v1/commands` | POST | any commands, in JSON; `?readonly=true` rejects changes |
//! | `/v1/watch` | POST | the same again and again; `?every=SECONDS` |
//! | `/v1/cluster`, `/v1/nodes` | GET | shards and members |
//! | `/healthz`, `/livez`, `/readyz`, `/health`, `/metrics` | GET | for monitoring |
//! | `/` | GET | the [page] for browsers; for programs this list, or on the main port the state of the node |
//! | `/openapi.json` | GET | this list for programs |

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde_json::value::RawValue;

use crate::client::identity;
use crate::cluster::members::founding;
use crate::command::resolve;
use crate::config::address::Address;
use crate::node::peers::Cluster;
use crate::node::{Config, Node};
use crate::text::to_utf8;
use crate::wire::decode::Value;
use crate::wire::http::{Method, Request, Response, percent_decoded, problem, site};
use crate::wire::quote::split_command;
use crate::wire::reply::Reply;
use crate::wire::request::OwnedArgs;

use super::documents::ValueType;
use super::exchange::{
    Action, Change, Command, DocumentWrite, KeyAction, OnDocument, command, metrics,
};
use super::parameters::{Fields, Query};
use super::{documents, headers, json, page};

/// The description of all paths.
const OPEN_API: &str = include_str!("openapi.json");
/// Arguments of a command: as many as in RESP.
const ARGUMENTS_MAX: usize = 1 << 20;
/// Seconds between two rounds of commands that are repeated.
const INTERVALS: RangeInclusive<u64> = 1..=3600;
/// Keys that a request lists if it does not say how many.
const KEYS_LIMIT: &[u8] = b"100";

/// Paths that reveal no data. Load balancers and orchestrators request them under names that a node cannot know.
const HEALTH_CHECKS: [&str; 4] = ["/health", "/healthz", "/livez", "/readyz"];

/// [Checks](site::check) that a request is meant for this node.
///
/// # Errors
/// The response.
pub fn check_site(request: &Request, cluster: &Cluster, config: &Config) -> Result<(), Response> {
    if HEALTH_CHECKS.contains(&request.path.as_str()) {
        return Ok(());
    }
    let announced = config.options.announce.as_ref();
    let own = cluster.peers().map(|peers| &peers.own.address);
    let own = own.or(announced).map(Address::host);
    let listed = config.options.http_hosts.iter().map(String::as_str);
    site::check(request, "node", listed.chain(own))
}

/// What a request asks for. Takes the parameters of its route from `query`.
///
/// # Errors
/// The response, if it asks for nothing valid.
pub(super) fn route(
    request: &mut Request,
    query: &mut Query,
    node: &Node,
    is_on_main_port: bool,
) -> Result<Action, Response> {
    use Method::{Delete, Get, Head, Patch, Post, Put};
    let method = request.method;
    let allow = |methods: &[(Method, &str)]| allow(method, methods);
    let get = [(Get, "GET"), (Head, "HEAD")];
    let path = request.path.clone();
    let key = |rest: &str| {
        let key = percent_decoded(rest);
        key.ok_or_else(|| problem(400, "the percent-encoding of the path is malformed"))
    };
    match path.as_str() {
        "*" if method == Method::Options => Ok(Action::Respond(Response::new(204, "", ""))),
        "/" if request.accepts_html() => allow(&get).map(|()| page::page()),
        "/" if is_on_main_port => allow(&get).map(|()| state()),
        "/" | "/openapi.json" => {
            allow(&get)?;
            let response = Response::new(200, json::JSON, OPEN_API);
            Ok(Action::Respond(response.with("Vary", "Accept")))
        }
        "/healthz" | "/livez" => {
            allow(&get)?;
            Ok(Action::Respond(liveness(node)))
        }
        "/readyz" | "/health" => allow(&get).map(|()| Action::Respond(readiness(node))),
        "/metrics" => allow(&get).map(|()| metrics()),
        "/v1/cluster" => {
            allow(&get)?;
            let commands = vec![
                command(&["CLUSTER", "INFO"]),
                command(&["CLUSTER", "SHARDS"]),
            ];
            Ok(Action::Report(commands, cluster))
        }
        "/v1/nodes" => {
            allow(&get)?;
            Ok(Action::Report(vec![command(&["CLUSTER", "NODES"])], nodes))
        }
        "/v1/keys" => allow(&get).map(|()| scan(query)),
        "/v1/commands" => {
            allow(&[(Post, "POST")])?;
            commands(request).map(Action::Commands)
        }
        "/v1/watch" => {
            allow(&[(Post, "POST")])?;
            watch(request, query)
        }
        _ => {
            if let Some(file) = page::file(&path) {
                allow(&get)?;
                return Ok(Action::Respond(file));
            }
            if let Some(rest) = path.strip_prefix("/v1/kv/").filter(|rest| !rest.is_empty()) {
                let methods = [
                    get[0],
                    get[1],
                    (Put, "PUT"),
                    (Delete, "DELETE"),
                    (Patch, "PATCH"),
                ];
                allow(&methods)?;
                return raw_key(request, query, key(rest)?);
            }
            if let Some(rest) = path.strip_prefix("/v1/").filter(|rest| !rest.is_empty()) {
                allow(&[get[0], get[1], (Post, "POST"), (Delete, "DELETE")])?;
                return json_key(request, query, key(rest)?);
            }
            Err(problem(404, "there is no such path: see /openapi.json"))
        }
    }
}

/// Checks the method of a request.
fn allow(method: Method, methods: &[(Method, &str)]) -> Result<(), Response> {
    if methods.iter().any(|(allowed, _)| *allowed == method) {
        return Ok(());
    }
    let names: Vec<&str> = methods.iter().map(|(_, name)| *name).collect();
    let names = names.join(", ");
    let response = match method {
        Method::Options => Response::new(204, "", ""),
        _ => problem(405, &format!("this path allows only {names}")),
    };
    Err(response.with("Allow", names))
}

fn readiness(node: &Node) -> Response {
    let reason = node.unready_reason();
    reason.map_or_else(|| status("ok"), |reason| problem(503, &reason))
}

/// The state of the node and its cluster.
fn state() -> Action {
    let commands = vec![command(&["INFO", "SERVER", "NODES", "KEYSPACE"])];
    Action::Report(commands, |replies| {
        let Some(text) = replies.first().and_then(Value::text) else {
            return json::failed(replies);
        };
        let fields: Vec<_> = text
            .lines()
            .filter_map(|line| line.split_once(':'))
            .collect();
        let response = json::response(|reply| {
            reply.map(fields.len());
            write_fields(&fields, reply);
        });
        response.with("Vary", "Accept")
    })
}

/// Writes names and values of INFO. A value with a list of `name=value` becomes an object.
fn write_fields(fields: &[(&str, &str)], reply: &mut Reply<'_>) {
    for (name, value) in fields {
        reply.bulk(name.as_bytes());
        let parts: Option<Vec<_>> = value.split(',').map(|part| part.split_once('=')).collect();
        match (value.parse(), parts) {
            (Ok(number), _) => reply.int(number),
            (_, Some(parts)) => {
                reply.map(parts.len());
                write_fields(&parts, reply);
            }
            (_, None) => reply.bulk(value.as_bytes()),
        }
    }
}

/// The response to `/healthz`, by which a balancer also checks its connections.
fn liveness(node: &Node) -> Response {
    let id = founding::cluster_id(node).map(|id| id.to_string());
    status("ok").with(identity::HEADER, id.as_deref().unwrap_or(identity::NO_ID))
}

fn status(text: &str) -> Response {
    json::response(|reply| {
        reply.map(1);
        reply.bulk(b"status");
        reply.bulk(text.as_bytes());
    })
}

fn key_action(request: &Request, key: Vec<u8>, change: Change, is_json: bool) -> Action {
    Action::Key(KeyAction {
        key,
        change,
        if_match: request.headers.if_match.clone(),
        if_none_match: request.headers.if_none_match.clone(),
        is_json,
        is_document: false,
        attempts: 0,
        version: None,
    })
}

fn raw_key(request: &mut Request, query: &mut Query, key: Vec<u8>) -> Result<Action, Response> {
    headers::check_headers(request)?;
    let change = match request.method {
        Method::Put => put(request, query, &key)?,
        Method::Patch => documents::patch(request, &key)?,
        Method::Delete => Change::Delete,
        _ => Change::None,
    };
    Ok(key_action(request, key, change, false))
}

fn put(request: &mut Request, query: &mut Query, key: &[u8]) -> Result<Change, Response> {
    let ttl = query.ttl(None)?;
    let value_type = documents::value_type(query)?;
    if value_type == Some(ValueType::Json) {
        return DocumentWrite::replacing(key, &request.body, ttl).map(Change::Document);
    }
    let keeps_document = value_type.is_none() && documents::is_written_back(request);
    Ok(Change::Set {
        value: std::mem::take(&mut request.body),
        ttl,
        on_document: match keeps_document {
            true => OnDocument::Keep,
            false => OnDocument::Overwrite,
        },
    })
}

fn json_key(request: &Request, query: &mut Query, key: Vec<u8>) -> Result<Action, Response> {
    headers::check_headers(request)?;
    let change = match request.method {
        Method::Post => post(request, query, &key)?,
        Method::Delete => Change::Delete,
        _ => Change::None,
    };
    Ok(key_action(request, key, change, true))
}

fn post(request: &Request, query: &mut Query, key: &[u8]) -> Result<Change, Response> {
    const EXPECTED: &str = "the body must be {\"value\": …}, with \"ttl\" in seconds if it expires";
    let body = to_utf8(&request.body);
    let mut fields = Fields::of(&body, EXPECTED)?;
    let json = fields.take("value").ok_or_else(|| problem(400, EXPECTED))?;
    let ttl = query.ttl(Some(&mut fields))?;
    // The response to a GET has this field, and can be sent back.
    if fields
        .take("key")
        .is_some_and(|named| argument(named).as_deref() != Some(key))
    {
        return Err(problem(
            400,
            "the field 'key' differs from the key in the path",
        ));
    }
    fields.finish()?;
    let value_type = documents::value_type(query)?;
    if value_type == Some(ValueType::Json) {
        return DocumentWrite::replacing(key, json.get().as_bytes(), ttl).map(Change::Document);
    }
    let keeps_document = value_type.is_none() && documents::is_written_back(request);
    Ok(Change::Set {
        value: argument(json).ok_or_else(|| problem(400, EXPECTED))?,
        ttl,
        on_document: match keeps_document {
            true => OnDocument::KeepAs(json.get().into()),
            false => OnDocument::Overwrite,
        },
    })
}

/// A value for a command: a string as it is, `{"base64": …}` decoded, and everything else as the JSON text that was
/// sent. `None`: a string has half of a surrogate pair.
fn argument(value: &RawValue) -> Option<Vec<u8>> {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    let text = value.get();
    if text.starts_with('"') {
        return serde_json::from_str(text).ok().map(String::into_bytes);
    }
    let fields: Option<BTreeMap<String, String>> = serde_json::from_str(text).ok();
    let encoded = fields.filter(|fields| fields.len() == 1);
    let decoded = encoded.and_then(|fields| STANDARD.decode(fields.get("base64")?).ok());
    Some(decoded.unwrap_or_else(|| text.as_bytes().to_vec()))
}

/// The words of a command: an array of values, or a line, which is split as on any connection.
fn words(json: &RawValue) -> Result<Command, &'static str> {
    const NOT_UNICODE: &str = "a string is not valid Unicode";
    if !json.get().starts_with('"') {
        let values: Vec<&RawValue> =
            serde_json::from_str(json.get()).map_err(|_| "it must be an array or a line")?;
        return values
            .into_iter()
            .map(|value| argument(value).ok_or(NOT_UNICODE))
            .collect();
    }
    let (line, mut text, mut ranges) = (argument(json).ok_or(NOT_UNICODE)?, Vec::new(), Vec::new());
    split_command(&line, &mut text, &mut ranges).map_err(|_| "it has unbalanced quotes")?;
    Ok(ranges
        .into_iter()
        .map(|range| text[range].to_vec())
        .collect())
}

fn commands(request: &Request) -> Result<Vec<Command>, Response> {
    headers::check_command_headers(request)?;
    let invalid = |at: usize, reason: &str| problem(400, &format!("command {at}: {reason}"));
    let body = to_utf8(&request.body);
    let parsed: Result<Vec<&RawValue>, _> = serde_json::from_slice(&body);
    let parsed = parsed.map_err(|error| {
        let reason = format!(
            "the body must be an array of commands, like [[\"SET\", \"a\", \"1\"]]: {error}"
        );
        problem(400, &reason)
    })?;
    let mut all = Vec::new();
    for (at, json) in parsed.iter().enumerate() {
        let command = words(json).map_err(|reason| invalid(at, reason))?;
        let mut args = OwnedArgs::default();
        command.iter().for_each(|word| args.push(word));
        if command.is_empty() || command.len() > ARGUMENTS_MAX {
            return Err(invalid(
                at,
                "it has no name, or more than a million arguments",
            ));
        }
        if resolve::command(args.args())
            .is_some_and(|spec| spec.is_between_nodes() || spec.effect.needs_lasting_connection())
        {
            return Err(invalid(
                at,
                "it needs a connection of its own, which HTTP does not have",
            ));
        }
        all.push(command);
    }
    Ok(all)
}

/// Commands that are repeated until the client leaves.
fn watch(request: &Request, query: &mut Query) -> Result<Action, Response> {
    let commands = commands(request)?;
    let text = query.take("every").unwrap_or_else(|| b"1".to_vec());
    let seconds = str::from_utf8(&text)
        .ok()
        .and_then(|text| text.parse().ok());
    match seconds.filter(|seconds| INTERVALS.contains(seconds)) {
        Some(_) if commands.is_empty() => Err(problem(400, "there is no command")),
        Some(seconds) => Ok(Action::Stream(commands, Duration::from_secs(seconds))),
        None => {
            let reason = "'every' must be a number of seconds, from 1 to 3600";
            Err(problem(400, reason))
        }
    }
}

fn scan(query: &mut Query) -> Action {
    let cursor = query.take("cursor").unwrap_or_else(|| b"0".to_vec());
    let limit = query.take("limit").unwrap_or_else(|| KEYS_LIMIT.to_vec());
    let mut pattern = Vec::new();
    for byte in query.take("prefix").unwrap_or_default() {
        if b"*?[]\\^-".contains(&byte) {
            pattern.push(b'\\');
        }
        pattern.push(byte);
    }
    pattern.push(b'*');
    let command = command(&[b"SCAN", &cursor[..], b"MATCH", &pattern, b"COUNT", &limit]);
    Action::Report(vec![command], keys)
}

/// The reply to SCAN.
fn keys(replies: &[Value]) -> Response {
    let [Value::Array(parts)] = replies else {
        return json::failed(replies);
    };
    let [cursor, keys] = &parts[..] else {
        return json::failed(replies);
    };
    json::response(|reply| {
        reply.map(2);
        reply.bulk(b"keys");
        json::write(keys, reply);
        reply.bulk(b"cursor");
        match cursor {
            Value::Bulk(text) if text == b"0" => reply.nil(),
            cursor => json::write(cursor, reply),
        }
    })
}

/// The replies to CLUSTER INFO and SHARDS.
fn cluster(replies: &[Value]) -> Response {
    let [info, shards] = replies else {
        return json::failed(replies);
    };
    let Some(text) = info.text() else {
        return without_cluster(info).unwrap_or_else(|| json::failed(replies));
    };
    let fields: Vec<(&str, &str)> = text
        .lines()
        .filter_map(|line| line.split_once(':'))
        .collect();
    json::response(|reply| {
        reply.map(fields.len() + 1);
        for (name, value) in fields {
            reply.bulk(name.as_bytes());
            match value.parse() {
                Ok(number) => reply.int(number),
                Err(_) => reply.bulk(value.as_bytes()),
            }
        }
        reply.bulk(b"shards");
        json::write(shards, reply);
    })
}

/// The reply to CLUSTER NODES.
fn nodes(replies: &[Value]) -> Response {
    let Some(text) = replies.first().and_then(Value::text) else {
        let alone = replies.first().and_then(without_cluster);
        return alone.unwrap_or_else(|| json::failed(replies));
    };
    let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split(' ').collect()).collect();
    json::response(|reply| {
        reply.array(lines.len());
        for line in lines {
            write_node(&line, reply);
        }
    })
}

fn write_node(line: &[&str], reply: &mut Reply<'_>) {
    let part = |at: usize| line.get(at).copied().unwrap_or_default();
    let address = part(1).split(['@', ',']).next().unwrap_or_default();
    let flags: Vec<&str> = part(2).split(',').collect();
    reply.map(5);
    for (name, value) in [("id", part(0)), ("address", address)] {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    for (name, truth) in [
        ("is_reachable", !flags.contains(&"fail")),
        ("is_this_node", flags.contains(&"myself")),
    ] {
        reply.bulk(name.as_bytes());
        reply.boolean(truth);
    }
    let slots = line.get(8..).unwrap_or_default();
    reply.bulk(b"slots");
    reply.array(slots.len());
    slots.iter().for_each(|slots| reply.bulk(slots.as_bytes()));
}

/// The response of a node that belongs to no cluster.
fn without_cluster(reply: &Value) -> Option<Response> {
    let Value::Error(text) = reply else {
        return None;
    };
    let is_disabled = text.ends_with(b"cluster support disabled");
    is_disabled.then(|| problem(404, "this node belongs to no cluster"))
}
