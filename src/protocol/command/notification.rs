//! Keyspace notifications: the [`Event`]s, which may be in the log, and two that only follow from the former value.

use super::binary::Coded;
use super::modules::{MODULE_TYPES, ModuleType};
use super::op::{Effect, Event};
use crate::wire::request::OwnedArgs;

/// The position in an [`Effect`] of two bytes: the number of a module type, and the position of its event.
const MODULE_EVENT: u32 = 104;
/// The bits of an [`Effect`] above those of all events.
const EXPIRE_FIRST: u128 = 1 << 123;
const EMPTIED: u128 = 1 << 124;
const HAS_FIELDS: u128 = 1 << 125;
const OVERWRITTEN: u128 = 1 << 126;
const TYPE_CHANGED: u128 = 1 << 127;

/// The events of one operation on a hash, each with the names of its fields.
pub type ChangedFields = Vec<(Event, OwnedArgs)>;

/// What a keyspace notification reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notification {
    /// An event.
    Event(Event),
    /// The event of a module type with this name.
    Module(&'static str),
    /// The whole value of an existing key was replaced.
    Overwritten,
    /// The new value has another type.
    TypeChanged,
}

impl Notification {
    /// All of them.
    pub fn all() -> impl Iterator<Item = Notification> {
        let events = Event::ALL.into_iter().map(Notification::Event);
        let of_modules = MODULE_TYPES
            .iter()
            .flat_map(|it| it.events)
            .map(|it| Notification::Module(it));
        events
            .chain(of_modules)
            .chain([Notification::Overwritten, Notification::TypeChanged])
    }

    /// Its name in channels and messages.
    pub fn name(self) -> &'static str {
        match self {
            Notification::Event(event) => event.name(),
            Notification::Module(name) => name,
            Notification::Overwritten => "overwritten",
            Notification::TypeChanged => "type_changed",
        }
    }
}

#[inline]
fn bit(event: Event) -> u128 {
    2 << event.code()
}

impl Effect {
    /// Records that the value or the expiry changed, or that the key was removed, also by expiry.
    #[inline]
    pub fn set_modified(&mut self) {
        self.0 |= 1;
    }

    /// Whether the key was modified: transactions that watch it fail.
    #[inline]
    pub fn is_modified(self) -> bool {
        self.0 & 1 != 0
    }

    /// Adds an event.
    #[inline]
    pub fn add(&mut self, event: Event) {
        self.0 |= bit(event);
    }

    /// Whether the event happened.
    #[inline]
    pub fn has(self, event: Event) -> bool {
        self.0 & bit(event) != 0
    }

    /// Records that the whole value was replaced.
    #[inline]
    pub fn set_overwritten(&mut self, has_other_type: bool) {
        self.0 |= OVERWRITTEN | if has_other_type { TYPE_CHANGED } else { 0 };
    }

    /// Adds an event of a module type, by its position in [`ModuleType::events`]. An operation has at most one.
    /// `u8::MAX` only records that the type has changed the key.
    pub fn add_module_event(&mut self, of: &ModuleType, event: u8) {
        assert!(
            (usize::from(event) < of.events.len() || event == u8::MAX)
                && self.module_event().is_none()
        );
        self.0 &= !(u128::from(u16::MAX) << MODULE_EVENT);
        self.0 |= u128::from(u16::from_le_bytes([of.number, event])) << MODULE_EVENT;
    }

    /// Whether a module type has changed the key.
    pub fn is_of_module(self) -> bool {
        (self.0 >> MODULE_EVENT) as u8 != 0
    }

    /// The name of the event of a module type, if there is one.
    pub fn module_event(self) -> Option<&'static str> {
        let [number, event] = ((self.0 >> MODULE_EVENT) as u16).to_le_bytes();
        ModuleType::of(number)?
            .events
            .get(usize::from(event))
            .copied()
    }

    /// Records that a hash was removed because all its fields had expired.
    pub fn set_emptied(&mut self) {
        self.0 |= EMPTIED;
    }

    /// Records that `expire` precedes `set`, as for MSETEX.
    pub fn set_expire_first(&mut self) {
        self.0 |= EXPIRE_FIRST;
    }

    /// Records that the operation has [`ChangedFields`].
    pub fn set_has_fields(&mut self) {
        self.0 |= HAS_FIELDS;
    }

    /// Whether the operation has [`ChangedFields`].
    #[inline]
    pub fn has_fields(self) -> bool {
        self.0 & HAS_FIELDS != 0
    }

    /// The events in the order of [`Event::ALL`], but `hexpired` first and `del` last. If the hash was
    /// [emptied](Self::set_emptied), another `del` follows `hexpired`.
    pub fn events(self) -> impl Iterator<Item = Event> {
        let is_between = |event: &Event| !matches!(event, Event::HExpired | Event::Del);
        let between = Event::ALL.into_iter().filter(is_between);
        let later = between.chain([Event::Del]).map(move |event| match event {
            Event::Set if self.0 & EXPIRE_FIRST != 0 => Event::Expire,
            Event::Expire if self.0 & EXPIRE_FIRST != 0 => Event::Set,
            event => event,
        });
        let expired = self.has(Event::HExpired).then_some(Event::HExpired);
        let emptied = (self.0 & EMPTIED != 0).then_some(Event::Del);
        let first = expired.into_iter().chain(emptied);
        first.chain(later.filter(move |&event| self.has(event)))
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
        // The event of a module type precedes the deletion that it has caused.
        let of_module = self.module_event().map(Notification::Module);
        let deletion = of_module.map_or(0, |_| self.0 & bit(Event::Del));
        let earlier = Effect(self.0 & !deletion).events().map(Notification::Event);
        let events = earlier
            .chain(of_module)
            .chain((deletion != 0).then_some(Notification::Event(Event::Del)));
        replaced(!is_last).chain(events).chain(replaced(is_last))
    }
}
