//! One I/O thread: a poll of its own, and a mailbox for orders.
#![expect(clippy::disallowed_methods, reason = "a thread of the backend")]

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use mio::{Events, Poll, Token, Waker};

use super::mailbox::Mailbox;
use super::slot;
use super::stream::{Desk, Stream};
use crate::reactor::backend::{Raw, Ready};

/// The waker's token. That of a stream is its handle.
const WAKER: Token = Token(usize::MAX);
/// Events per poll: the input of so many streams is handed over together.
const EVENTS_MAX: usize = 256;

pub(super) enum Order {
    Adopt(Raw, Arc<Stream>),
    /// A stream has output, or room for input.
    Serve(Raw),
    Stop,
}

/// The reactor's end of a thread, which stops when this is dropped.
pub(super) struct Thread {
    mailbox: Arc<Mailbox<Order>>,
    /// The orders of this turn.
    pub(super) orders: Vec<Order>,
    /// How many streams it serves.
    pub(super) streams: usize,
}

impl Thread {
    pub(super) fn start(number: usize, edges: Arc<Mailbox<Ready>>) -> io::Result<Thread> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        let mailbox = Arc::new(Mailbox::new(waker));
        let own = Arc::clone(&mailbox);
        let builder = std::thread::Builder::new().name(format!("io-{number}"));
        builder.spawn(move || run(poll, &own, &edges))?;
        Ok(Thread {
            mailbox,
            orders: Vec::new(),
            streams: 0,
        })
    }

    pub(super) fn is_sleeping(&self) -> bool {
        self.mailbox.is_sleeping()
    }

    pub(super) fn submit(&mut self) {
        self.mailbox.put(&mut self.orders);
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        self.orders.push(Order::Stop);
        self.submit();
    }
}

fn run(mut poll: Poll, mailbox: &Mailbox<Order>, edges: &Mailbox<Ready>) {
    let mut events = Events::with_capacity(EVENTS_MAX);
    // A closed stream has neither socket nor buffers, and stays until its handle is used again.
    let mut streams: Vec<Option<Arc<Stream>>> = Vec::new();
    let (mut orders, mut desk) = (Vec::new(), Desk::new());
    loop {
        let wait = (!mailbox.may_sleep()).then_some(Duration::ZERO);
        match poll.poll(&mut events, wait) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            polled => polled.expect("a poll with valid arguments"),
        }
        mailbox.take(&mut orders);
        for event in &events {
            if let Some(Some(stream)) = streams.get(event.token().0) {
                stream.on_event(event, &mut desk);
            }
        }
        // The reactor runs these requests while the replies to earlier ones are sent.
        edges.put(&mut desk.edges);
        for order in orders.drain(..) {
            match order {
                Order::Adopt(raw, stream) => {
                    stream.register(poll.registry(), Token(raw), &mut desk);
                    *slot(&mut streams, raw) = Some(stream);
                }
                Order::Serve(raw) => {
                    let stream = streams[raw].as_ref().expect("adopted before");
                    stream.serve(&mut desk);
                }
                Order::Stop => return,
            }
        }
        edges.put(&mut desk.edges);
    }
}
