//! What the balancer has done, for Prometheus.

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::tls::expiry::{self, Expiry};

use super::nodes::Nodes;

/// Counters, registered once.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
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
    /// Requests that went to the leader of their keys instead of the node of their client.
    pub direct: Counter,
    clients: Gauge,
    connections: Gauge,
    /// The days left and the level of the renewal. Registered only if there is a certificate.
    certificate: Option<[Gauge; 2]>,
    nodes: Family<[(&'static str, String); 1], Gauge>,
    foreign: Family<[(&'static str, String); 1], Gauge>,
}

impl Default for Metrics {
    fn default() -> Metrics {
        let mut registry = Registry::with_prefix("marline_balancer");
        let mut counter = |name: &str, help: &str| {
            let counter = Counter::default();
            registry.register(name, help, counter.clone());
            counter
        };
        let requests = counter("requests", "Requests of clients");
        let repeated = counter(
            "repeated_requests",
            "Requests sent again after a node was lost",
        );
        let lost = counter(
            "lost_requests",
            "Requests whose node was lost and that may have been executed: their clients were disconnected",
        );
        let failed = counter(
            "failed_requests",
            "Requests for which no node could be reached",
        );
        let moved = counter(
            "moved_clients",
            "Clients that were moved to a better node between two requests",
        );
        let direct = counter(
            "direct_requests",
            "Requests that went to the leader of their keys instead of the node of their client",
        );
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
            requests,
            repeated,
            lost,
            failed,
            moved,
            direct,
            clients,
            connections,
            certificate: None,
            nodes,
            foreign,
        }
    }
}

impl Metrics {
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
