//! The handlers of commands against their rows. As a unit test, this would compile every handler a second time.

use marline::command::effect::Effect;
use marline::command::rows::ROWS;
use marline::server::handlers::Handler::{Admin, Connection, Peer, Report, Survey, Transaction};
use marline::server::handlers::handler;

#[test]
fn the_effect_in_a_row_is_one_that_its_handler_can_have() {
    for spec in &ROWS {
        let is_possible = match spec.id.server_command().map(handler) {
            Some(Report(_)) => spec.effect.is_read(),
            Some(Connection(_)) => matches!(
                spec.effect,
                Effect::Read | Effect::Setting(_) | Effect::Transaction(_) | Effect::Protocol
            ),
            Some(Peer(_)) => matches!(spec.effect, Effect::Admin),
            Some(Survey | Transaction(_) | Admin(_)) | None => continue,
        };
        assert!(is_possible, "{}", spec.name);
    }
}
