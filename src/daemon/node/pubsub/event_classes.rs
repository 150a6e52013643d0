//! The classes of [keyspace notifications](super::notifications) that `notify-keyspace-events` selects.

use crate::command::notification::Notification;
use crate::command::op::Event;

/// Classes of notifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EventClasses {
    pub(super) bits: u32,
}

/// Letters in the order in which Redis writes them. Marline has no events of `a` (arrays).
const LETTERS: [(u8, u32); 21] = [
    (b'g', 1 << 2),
    (b'$', 1 << 3),
    (b'l', 1 << 4),
    (b's', 1 << 5),
    (b'h', HASH),
    (b'z', 1 << 7),
    (b'x', 1 << 8),
    (b'e', 1 << 9),
    (b't', 1 << 10),
    (b'd', MODULE),
    (b'a', 1 << 16),
    (b'n', NEW),
    (b'o', OVERWRITTEN),
    (b'c', TYPE_CHANGED),
    (b'K', KEYSPACE),
    (b'E', KEYEVENT),
    (b'm', 1 << 12),
    (b'S', SUBKEYSPACE),
    (b'T', SUBKEYEVENT),
    (b'I', SUBKEYSPACEITEM),
    (b'V', SUBKEYSPACEEVENT),
];
pub(super) const KEYSPACE: u32 = 1;
pub(super) const KEYEVENT: u32 = 1 << 1;
const HASH: u32 = 1 << 6;
const MODULE: u32 = 1 << 11;
const NEW: u32 = 1 << 13;
const OVERWRITTEN: u32 = 1 << 14;
const TYPE_CHANGED: u32 = 1 << 15;
pub(super) const SUBKEYSPACE: u32 = 1 << 17;
pub(super) const SUBKEYEVENT: u32 = 1 << 18;
pub(super) const SUBKEYSPACEITEM: u32 = 1 << 19;
pub(super) const SUBKEYSPACEEVENT: u32 = 1 << 20;
const KEY_CHANNELS: u32 = KEYSPACE | KEYEVENT;
const FIELD_CHANNELS: u32 = SUBKEYSPACE | SUBKEYEVENT | SUBKEYSPACEITEM | SUBKEYSPACEEVENT;
/// The letter `A`: all classes except key misses, and new, overwritten and retyped keys.
const ALL: u32 = 0x1_0ffc;

impl EventClasses {
    /// Parses the option; unknown letters are ignored.
    pub fn parse(text: &str) -> EventClasses {
        let bit = |letter: u8| match letter {
            b'A' => ALL,
            letter => {
                let known = LETTERS.iter().find(|(known, _)| *known == letter);
                known.map_or(0, |(_, bit)| *bit)
            }
        };
        EventClasses {
            bits: text.bytes().fold(0, |bits, letter| bits | bit(letter)),
        }
    }

    /// The option as CONFIG GET shows it, with Redis's order of letters.
    pub fn text(self) -> String {
        let (mut text, bits) = match self.bits & ALL {
            ALL => (String::from("A"), self.bits & !ALL),
            _ => (String::new(), self.bits),
        };
        let letters = LETTERS.iter().filter(|(_, bit)| bit & bits != 0);
        text.extend(letters.map(|(letter, _)| char::from(*letter)));
        text
    }

    /// Whether any notification can be sent.
    pub fn is_enabled(self) -> bool {
        let has_class = self.bits & !(KEY_CHANNELS | FIELD_CHANNELS) != 0;
        self.bits & KEY_CHANNELS != 0 && has_class || self.has_fields()
    }

    /// Whether notifications with the names of hash fields can be sent.
    pub fn has_fields(self) -> bool {
        self.bits & FIELD_CHANNELS != 0 && self.bits & HASH != 0
    }

    /// Whether the class of this notification is selected.
    pub fn includes(self, notification: Notification) -> bool {
        let class = match notification {
            Notification::Event(event) => Self::class_of(event),
            Notification::Module(_) => MODULE,
            Notification::Overwritten => OVERWRITTEN,
            Notification::TypeChanged => TYPE_CHANGED,
        };
        self.bits & class != 0
    }

    fn class_of(event: Event) -> u32 {
        match event {
            Event::Expired => 1 << 8,
            Event::Evicted => 1 << 9,
            Event::New => NEW,
            Event::KeyMiss => 1 << 12,
            Event::Set
            | Event::IncrBy
            | Event::IncrByFloat
            | Event::Append
            | Event::SetRange
            | Event::SetBit
            | Event::PfAdd => 1 << 3,
            Event::Expire
            | Event::Persist
            | Event::Del
            | Event::RenameFrom
            | Event::RenameTo
            | Event::CopyTo
            | Event::MoveFrom
            | Event::MoveTo
            | Event::Restore => 1 << 2,
            Event::LPush
            | Event::RPush
            | Event::LPop
            | Event::RPop
            | Event::LInsert
            | Event::LSet
            | Event::LRem
            | Event::LTrim
            | Event::SortStore => 1 << 4,
            Event::SAdd
            | Event::SRem
            | Event::SPop
            | Event::SInterStore
            | Event::SUnionStore
            | Event::SDiffStore => 1 << 5,
            Event::HSet
            | Event::HDel
            | Event::HIncrBy
            | Event::HIncrByFloat
            | Event::HExpire
            | Event::HPersist
            | Event::HExpired => HASH,
            Event::XAdd
            | Event::XTrim
            | Event::XDel
            | Event::XSetId
            | Event::XGroupCreate
            | Event::XGroupSetId
            | Event::XGroupDestroy
            | Event::XGroupCreateConsumer
            | Event::XGroupDelConsumer => 1 << 10,
            Event::ZAdd
            | Event::ZIncr
            | Event::ZRem
            | Event::ZRemRangeByRank
            | Event::ZRemRangeByScore
            | Event::ZRemRangeByLex
            | Event::ZPopMin
            | Event::ZPopMax
            | Event::ZInterStore
            | Event::ZUnionStore
            | Event::ZDiffStore
            | Event::ZRangeStore
            | Event::GeoSearchStore
            | Event::GeoRadiusStore => 1 << 7,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_is_written_back_as_redis_writes_it() {
        for (typed, shown) in [
            ("KEA", "AKE"),
            ("Ex", "xE"),
            ("Kg$", "g$K"),
            ("", ""),
            ("AKEm", "AKEm"),
            ("VmcIong$lTSKEaxedt", "g$lxetdanocKEmSTIV"),
            ("g$lshzxetda", "A"),
        ] {
            assert_eq!(EventClasses::parse(typed).text(), shown);
        }
        let is_enabled = |text| EventClasses::parse(text).is_enabled();
        assert!(!is_enabled("K") && !is_enabled("A") && is_enabled("Kx"));
        assert!(is_enabled("Sh") && !is_enabled("STIV") && !is_enabled("Sx"));
    }
}
