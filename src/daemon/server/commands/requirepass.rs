//! `CONFIG SET requirepass`: the password of the default user. Like every stored user, it is durable and holds on all
//! nodes.

use crate::config::redis;
use crate::config::table::{self, Mutability};
use crate::node::context::{Context, Flow};
use crate::wire::request::{Args, OwnedArgs};

use super::acl;

/// The name of the setting.
pub const NAME: &str = "requirepass";

/// The password among the names and values of `CONFIG SET`, if there is one.
///
/// # Errors
/// The command changes an option as well. The two changes would not be atomic.
pub fn find(pairs: Args<'_>) -> Result<Option<&[u8]>, &'static str> {
    let names = || pairs.iter().step_by(2);
    let Some(at) = names().position(|name| name.eq_ignore_ascii_case(NAME.as_bytes())) else {
        return Ok(None);
    };
    let text = |at: usize| String::from_utf8_lossy(pairs.get(at).unwrap_or_default());
    let options = (0..pairs.len())
        .step_by(2)
        .flat_map(|at| redis::options_of(&text(at), &text(at + 1)));
    let mut settings = options.filter_map(table::find);
    match settings.all(|(_, setting)| setting.mutability == Mutability::Fixed) {
        true => Ok(Some(pairs.at(2 * at + 1))),
        false => Err("change the password and other options with separate commands"),
    }
}

/// Replaces the passwords of the default user; with an empty one, it needs none.
pub fn set(ctx: &mut Context<'_, '_, '_>, password: &[u8]) -> Flow {
    let rule = match password {
        [] => b"nopass".to_vec(),
        _ => [b">", password].concat(),
    };
    let mut request = OwnedArgs::default();
    for word in [&b"ACL"[..], b"SETUSER", b"default", b"resetpass", &rule] {
        request.push(word);
    }
    acl::set_user(ctx, request.args())
}
