//! Ids of slots: an index and a generation, so that a reused slot has a different id.
//!
//! A slab reuses the slot that was freed last, so a stale index would usually refer to a new object. An id whose
//! generation differs from the slot's has no effect. All kinds of slots share one 31-bit generation counter: an id
//! repeats after 2^31 insertions.
//!
//! A poll token is an id in 64 bits: `port << 63 | generation << 32 | index`.

/// Set in the tokens of ports.
const PORT_BIT: u64 = 1 << 63;

/// Bits of a generation.
pub(super) const GENERATION_MASK: u32 = 0x7fff_ffff;

macro_rules! slot_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
        pub struct $name {
            index: u32,
            generation: u32,
        }

        impl $name {
            pub(super) fn new(index: usize, generation: u32) -> Self {
                Self { index: u32::try_from(index).unwrap_or(u32::MAX), generation }
            }

            /// The slot index: small, dense, and reused after the object was removed.
            pub fn index(self) -> usize {
                self.index as usize
            }

            pub(super) fn generation(self) -> u32 {
                self.generation
            }
        }
    };
}

slot_id!(
    /// A connection. The id of a closed connection has no effect.
    ConnId
);
slot_id!(
    /// A listening port.
    PortId
);
slot_id!(
    /// An outgoing connection with its factory and all its attempts.
    ConnectorId
);

impl ConnId {
    /// No connection: the value of [`Net::id`](super::net::Net::id) outside of a connection's callbacks.
    pub const NONE: ConnId = ConnId {
        index: u32::MAX,
        generation: 0,
    };
}

/// The object that a poll token refers to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PollToken {
    Conn(ConnId),
    Port(PortId),
}

impl PollToken {
    /// Encodes the id as a poll token.
    pub(super) fn encode(self) -> u64 {
        match self {
            PollToken::Conn(id) => u64::from(id.generation) << 32 | u64::from(id.index),
            PollToken::Port(id) => PORT_BIT | u64::from(id.generation) << 32 | u64::from(id.index),
        }
    }

    /// Decodes a poll token.
    pub(super) fn decode(token: u64) -> PollToken {
        let (index, generation) = (token as u32, (token >> 32) as u32 & GENERATION_MASK);
        match token & PORT_BIT {
            0 => PollToken::Conn(ConnId { index, generation }),
            _ => PollToken::Port(PortId { index, generation }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_decodes_to_its_id() {
        for id in [
            PollToken::Conn(ConnId::new(7, 9)),
            PollToken::Port(PortId::new(7, 9)),
            PollToken::Conn(ConnId::new(0, 0x7fff_ffff)),
        ] {
            assert_eq!(PollToken::decode(id.encode()), id);
        }
        assert_ne!(
            PollToken::Conn(ConnId::new(1, 1)).encode(),
            PollToken::Conn(ConnId::new(1, 2)).encode()
        );
    }
}
