//! Keyspace notifications: the [`Event`]s, which may be in the log, and two that only follow from the former value.

use super::op::{Effect, Event};

/// The bits of an [`Effect`] above those of all events.
const OVERWRITTEN: u128 = 1 << 126;
const TYPE_CHANGED: u128 = 1 << 127;

/// What a keyspace notification reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notification {
    /// An event.
    Event(Event),
    /// The whole value of an existing key was replaced.
    Overwritten,
    /// The new value has another type.
    TypeChanged,
}

impl Notification {
    /// All of them.
    pub fn all() -> impl Iterator<Item = Notification> {
        let events = Event::ALL.into_iter().map(Notification::Event);
        events.chain([Notification::Overwritten, Notification::TypeChanged])
    }

    /// Its name in channels and messages.
    pub fn name(self) -> &'static str {
        match self {
            Notification::Event(event) => event.name(),
            Notification::Overwritten => "overwritten",
            Notification::TypeChanged => "type_changed",
        }
    }
}

impl Effect {
    /// Records that the whole value was replaced.
    #[inline]
    pub fn set_overwritten(&mut self, has_other_type: bool) {
        self.0 |= OVERWRITTEN | if has_other_type { TYPE_CHANGED } else { 0 };
    }

    /// The notifications in Redis's order: `overwritten` and `type_changed` come first, but last after RENAME, COPY and
    /// RESTORE.
    pub fn notifications(self) -> impl Iterator<Item = Notification> {
        let is_last = [Event::RenameTo, Event::CopyTo, Event::Restore]
            .into_iter()
            .any(|event| self.has(event));
        let replaced = move |is_due: bool| {
            let all = [
                (OVERWRITTEN, Notification::Overwritten),
                (TYPE_CHANGED, Notification::TypeChanged),
            ];
            all.into_iter()
                .filter(move |(bit, _)| is_due && self.0 & bit != 0)
                .map(|(_, it)| it)
        };
        let events = self.events().map(Notification::Event);
        replaced(!is_last).chain(events).chain(replaced(is_last))
    }
}
