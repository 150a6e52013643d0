//! `?readonly=true`: a request is rejected as a whole if one of its commands may change data, the node or the cluster.
//!
//! The page sends it unless "allow changes" is selected. It prevents mistakes; permissions are a matter of the ACL.

use crate::command::id::CommandId;
use crate::command::spec::CommandSpec;
use crate::command::{parse, resolve};
use crate::server::handlers::{Handler, handler, only_reports};
use crate::wire::http::{Request, Response, problem};
use crate::wire::request::{Args, OwnedArgs};

use super::exchange::{Action, Change, Command};
use super::routes::query;

/// Returns the action of a request, or the response that rejects it.
pub(super) fn check(request: &Request, action: Action) -> Result<Action, Response> {
    match query(request, "readonly")?.as_deref() {
        None | Some(b"false") => return Ok(action),
        Some(b"true") => {}
        Some(_) => return Err(problem(400, "'readonly' must be true or false")),
    }
    let changing = match &action {
        Action::Respond(_) => None,
        Action::Key(key) => match key.change {
            Change::None => None,
            Change::Set { .. } => Some("SET".to_owned()),
            Change::Delete => Some("DEL".to_owned()),
        },
        Action::Commands(commands) | Action::Stream(commands, _) | Action::Report(commands, _) => {
            commands.iter().find_map(name_if_changing)
        }
    };
    let Some(name) = changing else {
        return Ok(action);
    };
    let reason = format!("{name} may change something, and the request is read-only");
    Err(problem(403, &reason))
}

/// The name of a command that may change something. An unknown command is left to the session, which rejects it.
fn name_if_changing(command: &Command) -> Option<String> {
    let mut args = OwnedArgs::default();
    command.iter().for_each(|word| args.push(word));
    let spec = resolve::command(args.args())?;
    (!only_reads(spec, args.args())).then(|| spec.typed_name())
}

/// Whether a command changes nothing that outlasts the request. Its flags or the type of its handler decide; the
/// commands named here have a handler that could do more than they do.
fn only_reads(spec: &CommandSpec, args: Args<'_>) -> bool {
    use CommandId as Id;
    match spec.id {
        Id::EvalRo | Id::EvalshaRo | Id::FcallRo | Id::AclGenpass | Id::KeyStatus => true,
        // The commands of a transaction belong to the same request, and are checked too.
        Id::Exec | Id::Discard | Id::Watch | Id::Unwatch | Id::Readonly | Id::Readwrite => true,
        Id::AclLog => !args.get(2).is_some_and(|word| parse::is(word, "RESET")),
        Id::Sql => is_plain_query(args.skip(1)),
        Id::Table => is_plain_query(args),
        id => {
            let handler = id.server_command().map(handler);
            only_reports(spec) || matches!(handler, Some(Handler::Connection(_)))
        }
    }
}

/// Whether a statement for the SQL engine neither defines a table nor stores its result. The node has no SQL parser, so
/// the word INTO also counts inside quotes.
fn is_plain_query(statement: Args<'_>) -> bool {
    let is_separator = |byte: &u8| !byte.is_ascii_alphanumeric() && *byte != b'_';
    let words = statement.iter().flat_map(|text| text.split(is_separator));
    let words: Vec<&[u8]> = words.filter(|word| !word.is_empty()).collect();
    match words[..] {
        [first, second, ..] if parse::is(first, "TABLE") => {
            parse::is(second, "LIST") || parse::is(second, "SCHEMA")
        }
        _ => !words.iter().any(|word| parse::is(word, "INTO")),
    }
}
