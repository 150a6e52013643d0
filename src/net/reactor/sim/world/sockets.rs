//! The table of sockets. Their numbers are never reused, so the node of a closed socket is still known.

use super::Socket;
use crate::reactor::backend::Raw;

/// All sockets, open and closed.
#[derive(Default)]
pub(super) struct Sockets {
    /// The node of every socket, and its state while it is open.
    all: Vec<(usize, Option<Box<Socket>>)>,
}

impl Sockets {
    pub(super) fn insert(&mut self, sock: Socket) -> Raw {
        self.all.push((sock.node, Some(Box::new(sock))));
        self.all.len() - 1
    }

    pub(super) fn get(&self, raw: Raw) -> Option<&Socket> {
        self.all.get(raw)?.1.as_deref()
    }

    pub(super) fn get_mut(&mut self, raw: Raw) -> Option<&mut Socket> {
        self.all.get_mut(raw)?.1.as_deref_mut()
    }

    pub(super) fn remove(&mut self, raw: Raw) -> Option<Socket> {
        self.all.get_mut(raw)?.1.take().map(|sock| *sock)
    }

    pub(super) fn contains(&self, raw: Raw) -> bool {
        self.get(raw).is_some()
    }

    /// The node of a socket, open or closed.
    pub(super) fn owner(&self, raw: Raw) -> Option<usize> {
        self.all.get(raw).map(|(node, _)| *node)
    }

    /// The open sockets, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Raw, &Socket)> {
        let all = self.all.iter().enumerate();
        all.filter_map(|(raw, (_, sock))| Some((raw, sock.as_deref()?)))
    }
}
