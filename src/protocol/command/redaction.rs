//! Arguments without the passwords that they may contain, for everything that shows or records commands.

use super::id::CommandId;
use super::spec::CommandSpec;
use super::{migrate, parse};
use crate::config::table::{self, Mutability};
use crate::wire::request::{Args, OwnedArgs};

/// Redis's text in place of a password.
const REDACTED: &[u8] = b"(redacted)";
/// Rules of ACL SETUSER without an argument that are shown. Any other word may be a password without its `>`.
const PLAIN_RULES: [&str; 5] = ["on", "off", "nopass", "resetpass", "reset"];

/// The arguments with passwords replaced; `None` if the command has none.
pub fn redact(spec: &CommandSpec, args: Args<'_>) -> Option<OwnedArgs> {
    let is_secret: &dyn Fn(usize) -> bool = match spec.id {
        CommandId::Auth => &|at| at > 0,
        // The id of a session is sufficient to finish its requests.
        _ if spec.is_of_balancer() => &|at| at == 2,
        CommandId::ReplOnce | CommandId::ReplScript => &|at| at > 2,
        CommandId::ReplShare => &|at| at > 1,
        CommandId::AclSetuser => &|at| at > 2 && !is_plain_rule(args.at(at)),
        // The arguments of a command that is only checked.
        CommandId::AclDryrun => &|at| at > 3,
        CommandId::ConfigSet => &|at| at > 2 && at % 2 == 1 && !is_option(args.at(at - 1)),
        CommandId::Hello => {
            let is_auth = |&at: &usize| parse::is(args.at(at), "AUTH");
            let at = (1..args.len()).find(is_auth)?;
            &move |argument| argument > at
        }
        CommandId::Migrate => {
            let mut options = migrate::OPTIONS_AT..args.len();
            let first = options.find(|&at| migrate::operands(args.at(at)) > 0)?;
            let keys = migrate::key_positions(args);
            &move |at| at > first && !keys.contains(&(at + 1)) && !keys.contains(&at)
        }
        _ => return None,
    };
    let mut redacted = OwnedArgs::default();
    for (at, argument) in args.iter().enumerate() {
        redacted.push(if is_secret(at) { REDACTED } else { argument });
    }
    Some(redacted)
}

fn is_plain_rule(rule: &[u8]) -> bool {
    let is_word = PLAIN_RULES.iter().any(|word| parse::is(rule, word));
    is_word
        || matches!(
            rule.first(),
            Some(b'~' | b'%' | b'&' | b'+' | b'-' | b'@' | b'(')
        )
}

/// Whether a parameter can be set. Its value is no secret then: those are read from files. Others, such as Redis's
/// `requirepass` and `masterauth`, may be set by mistake.
fn is_option(name: &[u8]) -> bool {
    let setting = str::from_utf8(name).ok().and_then(table::find);
    setting.is_some_and(|(_, setting)| setting.mutability != Mutability::Fixed)
}
