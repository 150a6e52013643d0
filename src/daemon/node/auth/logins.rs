//! What becomes of the logins of clients when users, tokens or their keys change.

use std::sync::Arc;
use std::time::Duration;

use crate::access::token::{Token, TokenKeys};
use crate::access::user::{DEFAULT, User};
use crate::catalog::standby;
use crate::command::table;
use crate::node::Node;
use crate::node::clients::answer;
use crate::node::clients::blocked::BlockedCommand;
use crate::node::clients::client::Client;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;

use super::login::Login;
use super::users::may_receive;

impl Node {
    /// Closes the connections of each `marline standby` that may no longer write.
    pub fn fence_standby_services(&mut self, net: &mut Net<'_, Node>) {
        let settings = &self.catalog.current.settings;
        let fenced = self
            .clients
            .iter()
            .filter(|it| standby::is_fenced(settings, it.name()));
        let conns: Vec<ConnId> = fenced.map(|client| client.conn).collect();
        for conn in conns {
            if let Some(client) = self.clients.get_mut(conn) {
                let address = &client.connection.peer;
                log::info!("closing client {address}: it is no longer the service of this standby");
                end_login(client, net);
            }
        }
    }

    /// Gives every connection the present rights of its user. Closes those of deleted users, and those that still
    /// wait for or receive what their user may no longer request.
    ///
    /// A login outlasts a change of its password, unless the change may have been acknowledged before it.
    pub fn update_logins(&mut self, net: &mut Net<'_, Node>) {
        let lease_end = Some(self.catalog.validity.until).filter(|&until| until <= net.clock());
        let conns: Vec<ConnId> = self.clients.iter().map(|client| client.conn).collect();
        for conn in conns {
            let Some(client) = self.clients.get_mut(conn) else {
                continue;
            };
            let login = &client.connection.login;
            let name = login.user.name.clone();
            let Some(user) = self.access.users.get(&name) else {
                end_login(client, net);
                continue;
            };
            if login.user == *user {
                continue;
            }
            let (is_outdated, user) = (login.may_be_refused_by(user), Arc::clone(user));
            self.access.outdated_logins += u64::from(is_outdated);
            if let Some(lease_end) = lease_end.filter(|_| is_outdated) {
                if client.pending.unconverted.is_some()
                    && self.waiting.blocked.commands.contains_key(&conn)
                {
                    end_login(client, net);
                    continue;
                } else if client.pending.unconverted.is_some() {
                    // Each HTTP request logs in, and one may be waiting for the lease.
                    client.connection.login = Login::of_new_client(no_rights());
                    continue;
                } else if client.connection.last_command.is_none() {
                    client.connection.login = Login::of_new_client(user);
                    continue;
                } else if client.connection.unleased_at >= Some(lease_end) {
                    let address = &client.connection.peer;
                    log::info!(
                        "closing client {address}: it may have logged in with outdated credentials"
                    );
                    end_login(client, net);
                    continue;
                }
            }
            client.connection.login = login.with(user);
            let is_tailing = self.listeners.tails.contains(conn);
            let is_denied = |command: &BlockedCommand| {
                let (spec, args) = (table::spec(command.ticket.command), command.args.args());
                client.connection.login.check(spec, args).is_err()
            };
            if client.connection.login.is_revoked() {
                end_login(client, net);
            } else if self
                .waiting
                .blocked
                .commands
                .get(&conn)
                .is_some_and(is_denied)
            {
                let address = &client.connection.peer;
                log::info!(
                    "closing client {address}: its user may no longer run the command in which it waits"
                );
                answer::revoke(self, net, conn);
            } else if !may_receive(client, &client.connection.login, is_tailing) {
                let address = &client.connection.peer;
                log::info!(
                    "closing client {address}: its user may no longer run the SUBSCRIBE, MONITOR or REPL TAIL whose \
                     results it receives"
                );
                answer::revoke(self, net, conn);
            }
        }
    }

    /// Replaces the keys of tokens. Closes connections whose token has a key that was removed or changed.
    pub fn replace_token_keys(&mut self, keys: TokenKeys, net: &mut Net<'_, Node>) {
        let conns: Vec<ConnId> = self.clients.iter().map(|client| client.conn).collect();
        for conn in conns {
            let client = self.clients.get_mut(conn);
            let has_lost_key = |client: &&mut Client| {
                let token = client.connection.login.token.as_ref();
                token.is_some_and(|token| !keys.has_key_of(token))
            };
            if let Some(client) = client.filter(has_lost_key) {
                end_login(client, net);
            }
        }
        self.access.token_keys = keys;
    }

    /// The node has entered a cluster, whose users it did not know before: connections that were accepted without a
    /// password need the one that the cluster demands. Those that would receive data without a request are closed.
    pub fn end_open_logins(&mut self, net: &mut Net<'_, Node>) {
        let default = self.access.users.default_user();
        let conns: Vec<ConnId> = self.clients.iter().map(|client| client.conn).collect();
        for conn in conns {
            let client = self.clients.get_mut(conn);
            if let Some(client) = client.filter(|client| !client.connection.login.has_password) {
                client.connection.login = Login::of_new_client(Arc::clone(&default));
                let is_listening = client.is_subscribed()
                    || client.modes.is_monitor
                    || client.tracking.is_some()
                    || self.listeners.tails.contains(conn);
                if is_listening && !default.is_open() {
                    let address = &client.connection.peer;
                    log::info!("closing client {address}: the cluster requires a password");
                    answer::revoke(self, net, conn);
                }
            }
        }
    }
}

/// Closes the connection of a client when its token expires, unless it has authenticated again. `at_ms`: Unix time.
pub fn end_login_with_token(conn: ConnId, token: &Arc<Token>, at_ms: u64, net: &mut Net<'_, Node>) {
    let delay = Duration::from_millis((token.expires * 1_000).saturating_sub(at_ms));
    let token = Arc::downgrade(token);
    net.call_later(delay, move |cx| {
        let client = cx.app.clients.get_mut(conn);
        let is_same = |client: &&mut Client| {
            let present = client.connection.login.token.as_ref();
            present.is_some_and(|present| Arc::as_ptr(present) == token.as_ptr())
        };
        if let Some(client) = client.filter(is_same) {
            let address = &client.connection.peer;
            log::info!("closing client {address}: its token has expired");
            end_login(client, &mut cx.net);
        }
    });
}

/// Takes all rights from a client and closes its connection.
fn end_login(client: &mut Client, net: &mut Net<'_, Node>) {
    let conn = client.conn;
    client.connection.login = Login::of_new_client(no_rights());
    // The reply to the command that deleted the user comes first.
    net.call_later(Duration::ZERO, move |cx| {
        answer::disconnect(cx.app, &mut cx.net, conn);
    });
}

fn no_rights() -> Arc<User> {
    let user = User::new(DEFAULT);
    let rules = [b"reset"[..].into()];
    Arc::new(user.with(&rules).unwrap_or(user))
}
