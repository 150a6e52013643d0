//! What the commands of a shell have done to its connection, so that the next connection continues in the same way.
//!
//! Settings are restored. A transaction and watched keys cannot be: the shell reports their loss.

use crate::command::effect::{Effect, Setting, Step};
use crate::command::resolve;
use crate::tools::connection::{Connection, Reply};
use crate::tools::failure::ConnectionError;
use crate::wire::decode::Value;
use crate::wire::request::OwnedArgs;

type Command = Vec<Vec<u8>>;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct State {
    /// The last successful command of each setting, in the order of their restoration: the login precedes the others.
    settings: Vec<Command>,
    /// How many of the last ones the present connection lacks.
    missing: usize,
    /// The commands since MULTI.
    queued: Option<Vec<Command>>,
    is_watching: bool,
}

fn effect(command: &[Vec<u8>]) -> Option<Effect> {
    let args: OwnedArgs = command.iter().map(Vec::as_slice).collect();
    resolve::command(args.args()).map(|spec| spec.effect)
}

/// The words that two commands share if the later one replaces the other.
fn subject(command: &[Vec<u8>]) -> Command {
    let is = |at: usize, word: &[u8]| command[at].eq_ignore_ascii_case(word);
    let len = match () {
        () if !is(0, b"client") => 1,
        () if is(1, b"setinfo") => 3,
        () => 2,
    };
    let words = command.iter().take(len);
    words.map(|word| word.to_ascii_lowercase()).collect()
}

/// Whether a command changes a setting that the next connection needs.
pub(super) fn is_setting(command: &[Vec<u8>]) -> bool {
    use Setting::{Handshake, Login, Mode, Tracking};
    matches!(
        effect(command),
        Some(Effect::Reset | Effect::Setting(Mode | Login | Handshake | Tracking))
    )
}

impl State {
    /// Notes a command and its reply.
    pub(super) fn note(&mut self, command: &[Vec<u8>], reply: &Reply) {
        let is_ok = reply.error().is_none();
        match effect(command) {
            Some(Effect::Transaction(Step::Exec)) if self.queued.is_some() => {
                self.is_watching = false;
                let queued = self.queued.take().filter(|_| is_ok && !reply.is_nil());
                for (at, command) in queued.iter().flatten().enumerate() {
                    let has_failed = |all: &[Value]| matches!(all.get(at), Some(Value::Error(_)));
                    if !matches!(reply, Reply::Value(Value::Array(all)) if has_failed(all)) {
                        self.set(command);
                    }
                }
            }
            _ if !is_ok => {}
            Some(Effect::Reset) => {
                *self = State::default();
                // It also undoes the options of the command line.
                self.settings.push(command.to_vec());
            }
            Some(Effect::Transaction(Step::Multi)) => self.queued = Some(Vec::new()),
            Some(Effect::Transaction(Step::Discard)) => {
                (self.queued, self.is_watching) = (None, false);
            }
            _ if let Some(queued) = &mut self.queued => queued.push(command.to_vec()),
            Some(Effect::Transaction(step)) => self.is_watching = step == Step::Watch,
            _ => self.set(command),
        }
    }

    /// Notes a command that has succeeded.
    fn set(&mut self, command: &[Vec<u8>]) {
        match effect(command) {
            Some(Effect::Setting(Setting::Handshake)) => self.set_hello(command),
            _ if is_setting(command) => self.replace(command.to_vec()),
            _ => {}
        }
    }

    /// Notes each part of HELLO as the command that has the same effect.
    fn set_hello(&mut self, command: &[Vec<u8>]) {
        let Some((format, mut options)) = command.split_at_checked(2) else {
            return;
        };
        self.replace(format.to_vec());
        while let Some((name, rest)) = options.split_first() {
            let (head, count) = match name.eq_ignore_ascii_case(b"auth") {
                true => (vec![name.clone()], 2),
                false => (vec![b"CLIENT".to_vec(), name.clone()], 1),
            };
            let values;
            (values, options) = rest.split_at(count.min(rest.len()));
            self.replace([&head, values].concat());
        }
    }

    /// Keeps the command of a setting, which the present connection has executed.
    fn replace(&mut self, command: Command) {
        let name = subject(&command);
        if let Some(at) = self.settings.iter().position(|it| subject(it) == name) {
            self.missing -= usize::from(at >= self.settings.len() - self.missing);
            self.settings.remove(at);
        }
        let at = match effect(&command) {
            Some(Effect::Setting(Setting::Login)) => {
                let first = self.settings.first().and_then(|it| effect(it));
                usize::from(matches!(first, Some(Effect::Reset)))
            }
            _ => usize::MAX,
        };
        self.settings
            .insert(at.min(self.settings.len() - self.missing), command);
    }

    /// The connection is replaced. Returns whether it had a transaction or watched keys.
    pub(super) fn on_replaced(&mut self) -> bool {
        self.missing = self.settings.len();
        self.queued.take().is_some() | std::mem::take(&mut self.is_watching)
    }

    /// Sends the settings that the connection lacks. Returns the name of the first one that fails, and its error.
    pub(super) fn restore(
        &mut self,
        connection: &mut Connection,
    ) -> Result<Option<String>, ConnectionError> {
        while let Some(command) = self.settings.get(self.settings.len() - self.missing) {
            if let Some(text) = connection.call(command)?.error() {
                let name = subject(command).join(&b' ').to_ascii_uppercase();
                return Ok(Some(
                    String::from_utf8_lossy(&[&name, &b": "[..], text].concat()).into_owned(),
                ));
            }
            self.missing -= 1;
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The state after commands whose reply is an error if they end with `!`, and nil if they end with `?`.
    fn after(lines: &str) -> State {
        let mut state = State::default();
        for line in lines.split(';') {
            let reply = match line.bytes().last() {
                Some(b'!') => Value::Error(b"ERR".to_vec()),
                Some(b'?') => Value::Nil,
                _ => Value::Simple(b"OK".to_vec()),
            };
            let words = line.trim_end_matches(['!', '?']).split(' ');
            state.note(&Vec::from_iter(words.map(Vec::from)), &Reply::Value(reply));
        }
        state
    }

    #[test]
    fn the_last_successful_command_of_each_setting_is_kept() {
        for (lines, expected) in [
            ("SELECT 1;GET k;select 9;SELECT 99!", "select 9"),
            (
                "SELECT 1;AUTH a b;READONLY;AUTH c d!",
                "AUTH a b;SELECT 1;READONLY",
            ),
            (
                "AUTH p;HELLO 3 AUTH a b SETNAME n;HELLO 2;HELLO",
                "AUTH a b;CLIENT SETNAME n;HELLO 2",
            ),
            ("SELECT 1;RESET;SELECT 2;AUTH p", "RESET;AUTH p;SELECT 2"),
            ("MULTI;SELECT 1;EXEC;MULTI;SELECT 2;DISCARD", "SELECT 1"),
            (
                "MULTI;SELECT 1;EXEC?;MULTI;SELECT 2;EXEC!;MULTI;SELECT 3",
                "",
            ),
        ] {
            let settings = after(lines).settings.into_iter().map(|it| it.join(&b' '));
            assert_eq!(
                Vec::from_iter(settings).join(&b';'),
                expected.as_bytes(),
                "{lines}"
            );
        }
    }

    #[test]
    fn an_open_transaction_and_watched_keys_are_lost_once() {
        for (lines, is_lost) in [
            ("MULTI;GET k", true),
            ("WATCH k;EXEC!", true),
            ("WATCH k;UNWATCH", false),
            ("WATCH k;MULTI;EXEC!", false),
            ("WATCH k;MULTI;RESET", false),
        ] {
            let mut state = after(lines);
            assert_eq!(
                [state.on_replaced(), state.on_replaced()],
                [is_lost, false],
                "{lines}"
            );
        }
    }
}
