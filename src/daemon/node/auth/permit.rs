//! The prefixes on which a client may run one `FT.*` command.
//!
//! Only the leader knows the definition that a name or an alias stands for. So the node of the client derives a permit
//! from its user, and forwards that with the command.

use std::sync::Arc;

use crate::access::patterns::{READ, WRITE};
use crate::access::selector::Selector;
use crate::access::user::User;
use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, Key, encoded};
use crate::command::spec::CommandSpec;
use crate::wire::request::Args;

use super::login::Login;

/// The prefixes of a selector.
#[derive(Debug, Clone)]
struct Prefixes {
    readable: Vec<Key>,
    writable: Vec<Key>,
}

/// The permissions of a client for one command.
#[derive(Debug, Clone)]
pub struct Permit {
    /// The name of its user; empty in a script of a user that may do everything.
    pub user: Key,
    /// For the user and for its token: the selectors that allow the command. Empty if there is no limit.
    limits: Vec<Vec<Prefixes>>,
}

encoded! { struct Prefixes { readable, writable } }
encoded! { struct Permit { user, limits } }

/// A permit that allows nothing.
impl Default for Permit {
    fn default() -> Permit {
        Permit {
            user: Key::default(),
            limits: vec![Vec::new()],
        }
    }
}

impl Permit {
    fn new<'u>(
        name: &str,
        users: impl Iterator<Item = &'u User>,
        spec: &CommandSpec,
        args: Args<'_>,
    ) -> Permit {
        let prefixes = |it: &Selector| Prefixes {
            readable: it.prefixes(READ),
            writable: it.prefixes(WRITE),
        };
        let limit = |user: &User| {
            let allowing = user
                .selectors
                .iter()
                .filter(|it| it.check(spec, args).is_ok());
            allowing.map(prefixes).collect()
        };
        Permit {
            user: name.as_bytes().into(),
            limits: users.map(limit).collect(),
        }
    }

    /// The permit of a client of this node.
    pub fn of_login(login: &Login, spec: &CommandSpec, args: Args<'_>) -> Permit {
        let users = [&*login.user]
            .into_iter()
            .chain(login.token.iter().map(|it| &it.scope));
        Permit::new(
            &login.user.name,
            users.filter(|_| !login.is_unlimited),
            spec,
            args,
        )
    }

    /// The permit of a script that all these users must allow.
    pub fn of_script(users: &[Arc<User>], spec: &CommandSpec, args: Args<'_>) -> Permit {
        let name = users.first().map_or("", |it| &it.name);
        Permit::new(name, users.iter().map(Arc::as_ref), spec, args)
    }

    /// Whether one selector allows reading all keys with these prefixes, and writing them if the command `deletes`.
    pub fn allows(&self, prefixes: &[Vec<u8>], deletes: bool) -> bool {
        let cover = |own: &[Key]| {
            prefixes
                .iter()
                .all(|prefix| own.iter().any(|it| prefix.starts_with(it)))
        };
        let allows = |it: &Prefixes| cover(&it.readable) && (!deletes || cover(&it.writable));
        self.limits
            .iter()
            .all(|selectors| selectors.iter().any(allows))
    }

    /// Whether it may use a cursor of this [user](Self::user).
    pub fn owns(&self, user: &[u8]) -> bool {
        *self.user == *user || user.is_empty() && self.limits.is_empty()
    }
}
