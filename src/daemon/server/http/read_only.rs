//! `?readonly=true`: a request is rejected as a whole if one of its commands may change data, the node or the cluster.
//!
//! The page sends it unless "allow changes" is selected. It prevents mistakes; permissions are a matter of the ACL.
//! Commands that change something are also checked against the headers of their request.

use crate::command::resolve;
use crate::wire::http::{Request, Response, problem};
use crate::wire::request::OwnedArgs;

use super::exchange::{Action, Change, Command};
use super::headers::check_commands;
use super::parameters::Query;

/// Returns the action of a request, or the response that rejects it.
pub(super) fn check(
    request: &Request,
    query: &mut Query,
    action: Action,
) -> Result<Action, Response> {
    if let Action::Commands(commands) | Action::Stream(commands, _) = &action {
        check_commands(request, commands, matches!(action, Action::Stream(..)))?;
    }
    match query.take("readonly").as_deref() {
        None | Some(b"false") => return Ok(action),
        Some(b"true") => {}
        Some(_) => return Err(problem(400, "'readonly' must be true or false")),
    }
    let changing = match &action {
        Action::Respond(_) | Action::ReadBody { .. } => None,
        Action::Key(key) => match key.change {
            Change::None => None,
            Change::Set { .. } => Some("SET".to_owned()),
            Change::Document(_) => Some("a write of a document".to_owned()),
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
    (!spec.effect.is_harmless(args.args())).then(|| spec.typed_name())
}
