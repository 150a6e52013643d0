//! The user of a connection.

use std::hash::Hasher;
use std::sync::Arc;

use ring::digest::{SHA256, digest};
use siphasher::sip::SipHasher13;

use crate::access::selector::Denial;
use crate::access::token::Token;
use crate::access::user::{DEFAULT, User};
use crate::command::spec::CommandSpec;
use crate::wire::request::Args;

/// The user of a connection.
#[derive(Debug, Clone)]
pub struct Login {
    /// The user; the default user before authentication.
    pub user: Arc<User>,
    /// Whether it has authenticated, or needs no password.
    pub is_authenticated: bool,
    /// Whether it may do everything: its commands need no check.
    pub is_unlimited: bool,
    /// Whether it has proven its identity. An `AUTH` as a default user that accepts every password is no proof.
    pub has_password: bool,
    /// The token with which it has authenticated.
    pub token: Option<Arc<Token>>,
}

impl Login {
    /// An authenticated user.
    pub fn new(user: Arc<User>) -> Login {
        Login {
            is_authenticated: true,
            is_unlimited: user.is_unlimited(),
            has_password: !(user.name == DEFAULT && user.is_passwordless),
            token: None,
            user,
        }
    }

    /// A user that has authenticated with a token.
    pub fn with_token(user: Arc<User>, token: Arc<Token>) -> Login {
        Login {
            is_unlimited: false,
            has_password: true,
            token: Some(token),
            ..Login::new(user)
        }
    }

    /// Checks whether the user, and the token if there is one, allow a command.
    ///
    /// # Errors
    /// Why not.
    pub fn check(&self, spec: &CommandSpec, args: Args<'_>) -> Result<(), Denial> {
        self.user.check(spec, args)?;
        let token = self.token.as_ref();
        token.map_or(Ok(()), |token| token.scope.check(spec, args))
    }

    /// Whether the user, and the token if there is one, allow an invalidation message about a key.
    pub fn may_track(&self, key: &[u8]) -> bool {
        let allows = |user: &User| user.selectors.iter().any(|it| it.may_track(key));
        let token = self.token.as_ref();
        self.is_unlimited || allows(&self.user) && token.is_none_or(|token| allows(&token.scope))
    }

    /// Whether the user, and the token if there is one, allow some command that writes.
    pub fn may_write(&self) -> bool {
        self.user.may_write()
            && self
                .token
                .as_ref()
                .is_none_or(|token| token.scope.may_write())
    }

    /// The id under which the reply to a request with this id is kept. It depends on the user and the token, so that no
    /// client can name the request of another login.
    pub fn request_id(&self, id: u64) -> u64 {
        let token = self.token.as_ref().map_or("", |token| &token.id);
        let hash = digest(
            &SHA256,
            format!("{id} {token} {}", self.user.name).as_bytes(),
        );
        u64::from_le_bytes(*hash.as_ref().first_chunk().expect("a hash has 32 bytes"))
    }

    /// Identifies the user and the token as the owner of kept replies; never 0.
    pub fn owner(&self) -> u64 {
        let mut hasher = SipHasher13::new();
        hasher.write(self.user.name.as_bytes());
        if let Some(token) = &self.token {
            hasher.write(b" ");
            hasher.write(token.id.as_bytes());
        }
        hasher.finish().max(1)
    }

    /// Whether its token is revoked.
    pub fn is_revoked(&self) -> bool {
        let token = self.token.as_ref();
        token.is_some_and(|token| self.user.revoked.contains(&token.id))
    }

    /// Whether `changed`, the next form of its user, may refuse the credentials with which it has authenticated.
    pub fn may_be_refused_by(&self, changed: &User) -> bool {
        let mut passwords = self.user.passwords.iter();
        let keeps_passwords = changed.is_passwordless
            || !self.user.is_passwordless && passwords.all(|it| changed.passwords.contains(it));
        self.is_authenticated && !(changed.is_on && (keeps_passwords || self.token.is_some()))
    }

    /// A new connection. It is authenticated if the default user needs no password.
    pub fn of_new_client(default: Arc<User>) -> Login {
        let is_open = default.is_open();
        Login {
            is_authenticated: is_open,
            is_unlimited: is_open && default.is_unlimited(),
            has_password: false,
            token: None,
            user: default,
        }
    }

    /// The login after a change of its user: who has authenticated stays so.
    pub fn with(&self, user: Arc<User>) -> Login {
        match (&self.token, self.is_authenticated) {
            (Some(token), _) => Login::with_token(user, Arc::clone(token)),
            (None, true) => Login {
                has_password: self.has_password,
                ..Login::new(user)
            },
            (None, false) => Login::of_new_client(user),
        }
    }
}
