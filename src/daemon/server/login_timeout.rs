//! `auth-timeout`: a new client has to authenticate in time.

use crate::node::Node;
use crate::node::clients::client::Client;
use crate::node::clients::{answer, output};
use crate::reactor::app::Cx;

/// The error of a client that has not authenticated in time.
const TOO_LATE: &[u8] = b"-ERR closing the connection: no successful AUTH within auth-timeout\r\n";

/// Closes the connection of a new client unless it authenticates in time. Other nodes prove their identity instead.
pub(super) fn start(cx: &mut Cx<'_, Node>) {
    let conn = cx.net.id();
    let is_late = move |client: &Client| {
        !client.connection.login.is_authenticated
            && client.peer.is_none()
            && !client.modes.is_sentinel_client
    };
    let is_expected = cx.app.clients.get(conn).is_some_and(is_late);
    let timeout = cx.app.config.options.auth_timeout;
    if let Some(timeout) = timeout.filter(|_| is_expected) {
        cx.net.call_later(timeout, move |cx| {
            if cx.app.clients.get(conn).is_some_and(is_late) {
                let (clients, mut reply) = (&mut cx.app.clients, TOO_LATE.to_vec());
                output::send(clients, &mut cx.net, conn, &mut reply, Vec::new());
                answer::dismiss(cx.app, &mut cx.net, conn);
            }
        });
    }
}
