//! What the balancer has done, for Prometheus.

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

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
    clients: Gauge,
    connections: Gauge,
    /// Registered only if there is a certificate.
    certificate_days: Option<Gauge>,
    nodes: Family<[(&'static str, String); 1], Gauge>,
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
        let (clients, connections) = (Gauge::default(), Gauge::default());
        let nodes = Family::default();
        registry.register("clients", "Connections of clients", clients.clone());
        registry.register(
            "node_connections",
            "Connections to nodes",
            connections.clone(),
        );
        registry.register("node_answers", "1 if the node answers", nodes.clone());
        Metrics {
            registry,
            requests,
            repeated,
            lost,
            failed,
            clients,
            connections,
            certificate_days: None,
            nodes,
        }
    }
}

impl Metrics {
    /// Sets the days until the certificate expires.
    pub fn set_certificate_days(&mut self, days: i64) {
        let gauge = self.certificate_days.get_or_insert_with(|| {
            let (gauge, help) = (
                Gauge::default(),
                "Days until the certificate in use expires",
            );
            self.registry
                .register("certificate_days_left", help, gauge.clone());
            gauge
        });
        gauge.set(days);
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
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = encode(&mut text, &self.registry);
        text
    }
}
