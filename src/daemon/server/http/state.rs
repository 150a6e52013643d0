//! The state of an HTTP connection between requests: only a verified login is kept.
//!
//! The state is changed directly. Commands cannot do it: they may be forbidden, paused, or queued by MULTI.

use std::sync::Arc;

use crate::access::user::User;
use crate::node::Node;
use crate::node::auth::login::Login;
use crate::node::context::Context;
use crate::reactor::app::Cx;
use crate::server::commands::connection;
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::OwnedArgs;

/// Credentials that were accepted. Further requests with them skip the check of the password or signature.
pub(super) struct Verified {
    header: String,
    /// The user at that time. Any change of the user, and the expiry of a token, replaces the one in the login.
    user: Arc<User>,
}

impl Verified {
    /// Records that the connection has just logged in with this `Authorization` header.
    pub(super) fn new(cx: &Cx<'_, Node>, header: &str) -> Option<Verified> {
        let client = cx.app.clients.get(cx.net.id())?;
        Some(Verified {
            header: header.to_owned(),
            user: Arc::clone(&client.connection.login.user),
        })
    }

    /// Whether a request with this `Authorization` header may use the login of the connection.
    pub(super) fn is_valid_for(&self, cx: &Cx<'_, Node>, header: Option<&str>) -> bool {
        let client = cx.app.clients.get(cx.net.id());
        header == Some(self.header.as_str())
            && client.is_some_and(|client| Arc::ptr_eq(&client.connection.login.user, &self.user))
    }
}

/// Gives the connection the login of a new one. Returns whether that may run commands without a password.
pub(super) fn log_out(cx: &mut Cx<'_, Node>) -> bool {
    let login = Login::of_new_client(cx.app.access.users.default_user());
    let is_open = login.is_authenticated;
    if let Some(client) = cx.app.clients.get_mut(cx.net.id()) {
        client.connection.login = login;
    }
    is_open
}

/// Discards all that RESET does (transaction, watches, database, modes, names), but keeps the login.
pub(super) fn reset(cx: &mut Cx<'_, Node>) {
    let conn = cx.net.id();
    let Some(client) = cx.app.clients.get(conn) else {
        return;
    };
    let login = client.connection.login.clone();
    let mut unsent = Vec::new();
    let reply = Reply::new(&mut unsent, ReplyFormat::Resp3);
    let mut ctx = Context::new(cx.app, &mut cx.net, reply, conn);
    let _ = connection::reset(&mut ctx, OwnedArgs::default().args());
    ctx.client().connection.login = login;
}
