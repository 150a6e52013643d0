//! The classes of [keyspace notifications](super::notifications) that `notify-keyspace-events` selects.

use crate::command::notification::Notification;
use crate::command::op::Event;

/// Classes of notifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EventClasses {
    pub(super) bits: u16,
}

/// Letters in the order in which Redis writes them.
const LETTERS: [(u8, u16); 13] = [
    (b'K', 1),
    (b'E', 1 << 1),
    (b'g', 1 << 2),
    (b'$', 1 << 3),
    (b'l', 1 << 4),
    (b's', 1 << 5),
    (b'h', 1 << 6),
    (b'z', 1 << 7),
    (b'x', 1 << 8),
    (b'e', 1 << 9),
    (b't', 1 << 10),
    (b'd', 1 << 11),
    (b'm', 1 << 12),
];
pub(super) const KEYSPACE: u16 = 1;
pub(super) const KEYEVENT: u16 = 1 << 1;
const NEW: u16 = 1 << 13;
const OVERWRITTEN: u16 = 1 << 14;
const TYPE_CHANGED: u16 = 1 << 15;
/// The letter `A`: all classes except key misses, and new, overwritten and retyped keys.
const ALL: u16 = 0xffc;

impl EventClasses {
    /// Parses the option; unknown letters are ignored.
    pub fn parse(text: &str) -> EventClasses {
        let bit = |letter: u8| match letter {
            b'A' => ALL,
            b'n' => NEW,
            b'o' => OVERWRITTEN,
            b'c' => TYPE_CHANGED,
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
        let mut text = String::new();
        if self.bits & ALL == ALL {
            text.push('A');
        } else {
            let classes = LETTERS.iter().filter(|(_, bit)| bit & ALL & self.bits != 0);
            text.extend(classes.map(|(letter, _)| char::from(*letter)));
        }
        for (letter, bit) in [
            ('K', KEYSPACE),
            ('E', KEYEVENT),
            ('m', 1 << 12),
            ('n', NEW),
            ('o', OVERWRITTEN),
            ('c', TYPE_CHANGED),
        ] {
            if self.bits & bit != 0 {
                text.push(letter);
            }
        }
        text
    }

    /// Whether any notification can be sent.
    pub fn is_enabled(self) -> bool {
        self.bits & (KEYSPACE | KEYEVENT) != 0 && self.bits & !(KEYSPACE | KEYEVENT) != 0
    }

    /// Whether the class of this notification is selected.
    pub fn includes(self, notification: Notification) -> bool {
        let class = match notification {
            Notification::Event(event) => Self::class_of(event),
            Notification::Overwritten => OVERWRITTEN,
            Notification::TypeChanged => TYPE_CHANGED,
        };
        self.bits & class != 0
    }

    fn class_of(event: Event) -> u16 {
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
            | Event::HExpired => 1 << 6,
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
        ] {
            assert_eq!(EventClasses::parse(typed).text(), shown);
        }
        let is_enabled = |text| EventClasses::parse(text).is_enabled();
        assert!(!is_enabled("K") && !is_enabled("A") && is_enabled("Kx"));
    }
}
