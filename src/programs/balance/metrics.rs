//! What the balancer has done, for Prometheus.

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::tls::expiry::{self, Expiry};

use super::nodes::Nodes;

/// What all loops have done.
#[derive(Debug, Clone, Default)]
pub struct Counters {
    /// Requests of clients.
    pub requests: Counter,
    /// Requests that were sent to a second node because the first was lost.
    pub repeated: Counter,
    /// Clients that were disconnected, or got an error, because the node that ran their command was lost.
    pub lost: Counter,
    /// Requests that got an error because no node could be reached.
    pub failed: Counter,
    /// Clients that were moved to a better node between two requests.
    pub moved: Counter,
    /// Requests that went to the leader of their keys, on a shared connection.
    pub direct: Counter,
}

/// The metrics, registered once.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// The counters.
    pub counters: Counters,
    clients: Gauge,
    connections: Gauge,
    /// The days left and the level of the renewal. Registered only if there is a certificate.
    certificate: Option<[Gauge; 2]>,
    nodes: Family<[(&'static str, String); 1], Gauge>,
    foreign: Family<[(&'static str, String); 1], Gauge>,
}

impl Metrics {
    /// Metrics that show these counters.
    pub fn new(counters: Counters) -> Metrics {
        let mut registry = Registry::with_prefix("marline_balancer");
        for (name, help, counter) in [
            ("requests", "Requests of clients", &counters.requests),
            (
                "repeated_requests",
                "Requests sent again after a node was lost",
                &counters.repeated,
            ),
            (
                "lost_requests",
                "Requests whose node was lost and that may have been executed: their clients were disconnected",
                &counters.lost,
            ),
            (
                "failed_requests",
                "Requests for which no node could be reached",
                &counters.failed,
            ),
            (
                "moved_clients",
                "Clients that were moved to a better node between two requests",
                &counters.moved,
            ),
            (
                "direct_requests",
                "Requests that went to the leader of their keys, on a shared connection",
                &counters.direct,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        let (clients, connections) = (Gauge::default(), Gauge::default());
        let nodes = Family::default();
        registry.register("clients", "Connections of clients", clients.clone());
        registry.register(
            "node_connections",
            "Connections to nodes",
            connections.clone(),
        );
        registry.register("node_answers", "1 if the node answers", nodes.clone());
        let foreign = Family::default();
        registry.register(
            "foreign_address",
            "1 if the address leads to another cluster, and is refused",
            foreign.clone(),
        );
        Metrics {
            registry,
            counters,
            clients,
            connections,
            certificate: None,
            nodes,
            foreign,
        }
    }

    /// Updates the metrics of the certificates in use.
    pub fn set_certificates(&mut self, certificates: &Expiry, now_ms: u64) {
        let (end_ms, renewal) = (certificates.first_end_ms(), certificates.renewal(now_ms));
        let Some((end_ms, renewal)) = end_ms.zip(renewal) else {
            return;
        };
        let mut gauge = |name: &str, help: &str| {
            let gauge = Gauge::default();
            self.registry.register(name, help, gauge.clone());
            gauge
        };
        let [days, level] = self.certificate.get_or_insert_with(|| {
            [
                gauge(
                    "certificate_days_left",
                    "Days until the certificate in use expires",
                ),
                gauge(
                    "certificate_level",
                    "Urgency of its renewal: 0 none, 1 a warning, 2 a danger",
                ),
            ]
        });
        days.set(expiry::days_left(end_ms, now_ms));
        level.set(renewal.level.into());
    }

    /// The metrics in the format of Prometheus. `connections`: to nodes.
    pub fn text(&self, nodes: &Nodes, clients: usize, connections: usize) -> String {
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        self.clients.set(number(clients));
        self.connections.set(number(connections));
        self.nodes.clear();
        for (address, is_answering) in nodes.answering() {
            let node = self.nodes.get_or_create(&[("node", address)]);
            node.set(i64::from(is_answering));
        }
        self.foreign.clear();
        for (address, _) in nodes.admission.foreign() {
            let labels = [("node", address.to_string())];
            self.foreign.get_or_create(&labels).set(1);
        }
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = encode(&mut text, &self.registry);
        text
    }
}
