//! The state of the nodes: each is asked four times a second for its view of the cluster, and is sent the
//! acknowledgements of the balancer's session and its [fence](super::fence). Until a node is
//! [admitted](super::admission), it is only asked for its cluster id.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use crate::client::cluster_id::ClusterId;
use crate::client::identity::{self, Answer, Details, Refusal};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::protocol::{ClientFactory, Factory, Protocol, Reason, Retry};
use crate::wire::decode::{Decoder, Limits, Value};

use super::balancer::{Balancer, Client, Message};
use super::state::RELOGIN;
use super::{failover, flow, handover, links, rebalance, relay};

/// Time between two questions.
const INTERVAL: Duration = Duration::from_millis(250);
/// Time between two checks for nodes that fail, and between two acknowledgements.
const TICK: Duration = Duration::from_millis(100);
/// Time after a failed request until its acknowledgement.
const URGENT: Duration = Duration::from_millis(2);
/// Time between two attempts to connect an idle client.
const RECONNECT: Duration = Duration::from_secs(1);
/// A node that is silent for so long is not used any more, unless it is busy or the only one.
const SILENCE: Duration = Duration::from_secs(3);
/// How long a majority of the given addresses waits for the others at the start. One of them may report a recovery.
const SURVEY: Duration = Duration::from_secs(1);
/// The state of the node and its cluster, and the leaders of all slots.
const QUESTIONS: &[u8] = b"INFO SERVER NODES ROUTES\r\nCLUSTER SLOTS\r\n";

/// In place of the doubts of a node that has not answered: it differs from all that a node reports.
const NO_ANSWER: Option<i64> = Some(-1);

/// A request on the connection on which a node is asked.
#[derive(Debug, Clone, Copy)]
enum Question {
    Id,
    /// For a member that has reported this id.
    Details(ClusterId),
    Relogin,
    Login,
    Acknowledgement,
    /// A part of a fence. The last one has its height.
    Fence(Option<u64>),
    /// A sign of life, for which this client waits.
    Confirm(ConnId),
    Info,
    Slots,
}

/// The connection on which a node is asked.
struct Watch {
    node: usize,
    decoder: Decoder,
    /// The requests without a reply.
    questions: VecDeque<Question>,
    /// The reply to INFO.
    info: Option<Value>,
    /// The height of the last fence that was sent, unless the node has rejected it.
    fence: Option<u64>,
    /// Whether this connection leads to the balancer's cluster.
    is_admitted: bool,
}

impl Watch {
    fn log_in(&mut self, cx: &mut Cx<'_, Balancer>) {
        if !cx.app.login.is_empty() {
            cx.net.write(RELOGIN);
            cx.net.write(&cx.app.login);
            self.questions.extend([Question::Relogin, Question::Login]);
        }
    }

    /// Begins to ask an admitted node for its state.
    fn begin(&mut self, cx: &mut Cx<'_, Balancer>) {
        self.is_admitted = true;
        cx.app.watches.insert(self.node, cx.net.id());
        // It may lead a shard that keeps replies, and has missed the acknowledgements so far.
        if cx.app.numbering.is_accepted {
            cx.app.numbering.repeat_acknowledgement();
        }
        self.log_in(cx);
        self.ask(cx);
    }

    fn on_id(&mut self, cx: &mut Cx<'_, Balancer>, answer: &Answer) {
        if cx.app.nodes.follow_restart(self.node, answer) {
            failover::on_cluster_restarted(cx);
        }
        match cx.app.nodes.on_id(self.node, answer) {
            Ok(()) => return self.begin(cx),
            Err(_) if cx.app.nodes.admission.is_replaced() => failover::on_cluster_replaced(cx),
            // The machine that had the address may not have closed its connections.
            Err(Refusal::Wrong(_)) => failover::evacuate(cx, self.node, true),
            Err(Refusal::NotReady(_)) => {}
        }
        ask_later(cx);
    }

    /// Sends the present fence, unless the node has it.
    fn send_fence(&mut self, cx: &mut Cx<'_, Balancer>) {
        let (fence, height) = (&cx.app.fence, cx.app.fence.height());
        if self.fence.replace(height) == Some(height) {
            return;
        }
        let requests = match height {
            0 => vec![fence.probe()],
            _ => fence.requests(),
        };
        for (at, request) in requests.iter().enumerate() {
            cx.net.write(request);
            let height = (at + 1 == requests.len()).then_some(height);
            self.questions.push_back(Question::Fence(height));
        }
    }

    fn on_fence_reply(&mut self, cx: &mut Cx<'_, Balancer>, height: Option<u64>, reply: &Value) {
        let confirmed = cx.app.fence.confirmed.entry(self.node).or_default();
        confirmed.doubts = doubts(reply);
        match confirmed.doubts {
            None => self.fence = None,
            Some(_) if self.fence.is_some() => {
                confirmed.height = height.unwrap_or(confirmed.height);
            }
            Some(_) => {}
        }
    }

    fn ask(&mut self, cx: &mut Cx<'_, Balancer>) {
        if !self.is_admitted {
            cx.net.write(identity::QUESTION);
            cx.app.nodes.set_asked(self.node, Some(cx.net.now()));
            return self.questions.push_back(Question::Id);
        }
        self.send_fence(cx);
        if !cx.app.numbering.is_accepted {
            cx.net.write(&cx.app.numbering.probe());
            self.questions.push_back(Question::Acknowledgement);
        }
        cx.net.write(QUESTIONS);
        self.questions.extend([Question::Info, Question::Slots]);
        cx.app.nodes.set_asked(self.node, Some(cx.net.now()));
    }

    fn on_reply(&mut self, cx: &mut Cx<'_, Balancer>, reply: Value) {
        match (self.questions.pop_front(), reply) {
            (Some(Question::Id), reply) => match Answer::of_reply(&reply) {
                Answer::Id(id) if !id.is_standalone() => {
                    cx.net.write(identity::DETAILS_QUESTION);
                    self.questions.push_back(Question::Details(id));
                }
                answer => self.on_id(cx, &answer),
            },
            (Some(Question::Details(id)), reply) => {
                self.on_id(cx, &Answer::Member(id, Details::of_reply(&reply)));
            }
            (Some(Question::Login), Value::Error(text)) if cx.app.siblings.is_first() => {
                let address = &cx.app.nodes.get(self.node).address;
                let text = String::from_utf8_lossy(&text);
                log::warn!("{address} rejects the user of the balancer: {text}");
            }
            (Some(Question::Acknowledgement), reply) => {
                cx.app.numbering.is_accepted |= reply == Value::Int(1);
            }
            (Some(Question::Fence(height)), reply) => self.on_fence_reply(cx, height, &reply),
            (Some(Question::Confirm(client)), reply) => {
                self.on_fence_reply(cx, None, &reply);
                failover::end_closing(cx, doubts(&reply).or(NO_ANSWER), |it| it.client == client);
            }
            (Some(Question::Info), info) => self.info = Some(info),
            (Some(Question::Slots), slots) => {
                // A node that runs a long script is alive, and its last report stays valid.
                cx.app.nodes.set_asked(self.node, None);
                if let Some(info) = self
                    .info
                    .take()
                    .filter(|info| !is_busy(info) && !is_busy(&slots))
                {
                    let run = cx.app.nodes.get(self.node).run.clone();
                    let (info, now) = (info.text().unwrap_or_default(), cx.net.now());
                    let found = cx.app.nodes.on_report(self.node, info, &slots, now);
                    // A machine that has restarted does not close its connections.
                    if run.is_some() && run != cx.app.nodes.get(self.node).run {
                        failover::evacuate(cx, self.node, true);
                    }
                    found.into_iter().for_each(|node| watch(cx, node));
                }
                ask_later(cx);
            }
            _ => {}
        }
    }
}

fn ask_later(cx: &mut Cx<'_, Balancer>) {
    let id = cx.net.id();
    cx.net
        .call_later(INTERVAL, move |cx| cx.net.post(id, Message::Ask));
}

/// The doubts in the reply to a fence; `None` if the node has not taken it.
fn doubts(reply: &Value) -> Option<i64> {
    match reply {
        Value::Int(doubts) => Some(*doubts),
        _ => None,
    }
}

fn is_busy(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.starts_with(b"BUSY "))
}

impl Protocol<Balancer> for Watch {
    fn connection_made(&mut self, cx: &mut Cx<'_, Balancer>) {
        cx.app.nodes.set_resolved(self.node, cx.net.peer());
        match cx.app.nodes.admission.is_enabled() {
            true => self.ask(cx),
            false => self.begin(cx),
        }
    }

    fn data_received(&mut self, cx: &mut Cx<'_, Balancer>, data: &[u8]) {
        self.decoder.feed(data);
        loop {
            match self.decoder.next_value() {
                Ok(Some(reply)) => self.on_reply(cx, reply),
                Ok(None) => return,
                Err(_) => return cx.net.abort_connection(),
            }
        }
    }

    fn message(&mut self, cx: &mut Cx<'_, Balancer>, message: Message) {
        match message {
            // A later one contains it, and must not wait behind many.
            Message::Acknowledge(_) if cx.net.is_congested() => {}
            Message::Acknowledge(request) => {
                cx.net.write(&request);
                self.questions.push_back(Question::Acknowledgement);
            }
            Message::Fence => self.send_fence(cx),
            Message::Confirm(client) => {
                cx.net.write(&cx.app.fence.probe());
                self.questions.push_back(Question::Confirm(client));
            }
            Message::Ask | Message::Answered | Message::Limits => self.ask(cx),
        }
    }

    fn connection_lost(&mut self, cx: &mut Cx<'_, Balancer>, _: &Reason) {
        cx.app.watches.remove(&self.node);
        // A node that starts again has lost the fence that it had not passed on.
        cx.app.fence.confirmed.remove(&self.node);
        failover::end_closing(cx, NO_ANSWER, |it| it.node == self.node);
    }

    fn timed_out(&mut self, cx: &mut Cx<'_, Balancer>) {
        if !cx.app.nodes.get(self.node).is_busy {
            cx.net.abort_connection();
        }
    }
}

/// Asks all nodes from now on.
pub fn start(cx: &mut Cx<'_, Balancer>) {
    (0..cx.app.nodes.len()).for_each(|node| watch(cx, node));
    cx.net
        .call_later(SURVEY, |cx| cx.app.nodes.admission.choose());
    tick(cx);
    reconnect(cx);
}

/// Every second: gives idle clients a connection whose node was lost, so that the limits and lists of the nodes include
/// them.
fn reconnect(cx: &mut Cx<'_, Balancer>) {
    cx.net.call_later(RECONNECT, reconnect);
    let clients = cx.app.clients.iter();
    let unconnected = clients.filter(|(_, it)| it.upstream.is_none() && !it.connects_on_demand);
    let ids: Vec<ConnId> = unconnected.map(|(&id, _)| id).collect();
    ids.into_iter().for_each(|id| relay::connect_idle(cx, id));
    // A request may wait for an acknowledgement that its node has missed, or for the reply before it to be read.
    let is_waiting = |it: &Client| it.conversation.is_waiting();
    if cx.app.nodes.has_shards && cx.app.clients.values().any(is_waiting) {
        cx.app.numbering.repeat_acknowledgement();
    }
}

/// Moves clients away from nodes that fail, chooses the nodes of the others, and acknowledges replies.
fn tick(cx: &mut Cx<'_, Balancer>) {
    cx.net.call_later(TICK, tick);
    let now = cx.net.now();
    // Another loop may have noticed the recovery.
    if cx.app.siblings.loops() > 1 && cx.app.nodes.admission.has_admitted_replaced() {
        failover::on_cluster_replaced(cx);
    }
    for node in 0..cx.app.nodes.len() {
        if cx.app.nodes.releases_subscribers(node, now) {
            handover::release_subscribers(cx, node);
        }
        if cx.app.nodes.is_failing(node, now) {
            // The process of a silent node, or its machine, does not work, but its connections exist.
            let is_silent = cx.app.nodes.is_silent_for(node, SILENCE, now);
            failover::evacuate(cx, node, is_silent);
        }
    }
    rebalance::tick(cx.app, now);
    links::tick(cx);
    flow::tick(cx);
    acknowledge(cx, true);
}

/// Sends every node the numbers that have their replies, if that is due.
pub(super) fn acknowledge(cx: &mut Cx<'_, Balancer>, is_tick: bool) {
    let app = &mut *cx.app;
    if app.nodes.has_shards && app.numbering.take_urgency() {
        cx.net.call_later(URGENT, |cx| acknowledge(cx, true));
    }
    if app.numbering.is_due(is_tick) {
        let pending = app
            .clients
            .values()
            .flat_map(|client| client.conversation.numbers());
        for request in app.numbering.acknowledgements(pending.collect()) {
            let request: Rc<[u8]> = request.into();
            for &conn in app.watches.values() {
                cx.net.post(conn, Message::Acknowledge(Rc::clone(&request)));
            }
        }
    }
}

struct WatchFactory {
    node: usize,
}

impl Factory<Balancer> for WatchFactory {
    fn build_protocol(
        &mut self,
        cx: &mut Cx<'_, Balancer>,
        _: SocketAddr,
    ) -> Option<Box<dyn Protocol<Balancer>>> {
        cx.net.set_timeout(Some(SILENCE));

        Some(Box::new(Watch {
            node: self.node,
            decoder: Decoder::new(Limits::default()),
            questions: VecDeque::new(),
            info: None,
            fence: None,
            is_admitted: false,
        }))
    }
}

impl ClientFactory<Balancer> for WatchFactory {
    fn connection_failed(&mut self, app: &mut Balancer, _: &Reason, _: u32) -> Retry {
        app.nodes.on_silence(self.node);
        Retry::After(INTERVAL)
    }

    fn client_connection_lost(&mut self, app: &mut Balancer, _: &Reason, _: Duration) -> Retry {
        app.nodes.on_silence(self.node);
        Retry::After(INTERVAL)
    }
}

/// Begins to ask a node.
fn watch(cx: &mut Cx<'_, Balancer>, node: usize) {
    let address = cx.app.nodes.get(node).address.to_string();
    cx.net.connect(address, Box::new(WatchFactory { node }));
}
