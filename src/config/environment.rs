//! Variables that begin with `MARLINE_` and are not options of a node.

/// The value of a variable of this process; `None` if it is not set, or is a [service link](is_service_link).
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name)
        .ok()
        .filter(|value| !is_service_link(name, value))
}

/// Whether Kubernetes has set this variable for a Service named `marline` or `marline-…`, or Docker for a link:
///
/// ```text
/// MARLINE_PORT=tcp://10.0.0.1:8001        MARLINE_SERVICE_HOST=10.0.0.1
/// MARLINE_PORT_8001_TCP_ADDR=10.0.0.1     MARLINE_HTTP_SERVICE_PORT=8101
/// ```
pub fn is_service_link(name: &str, value: &str) -> bool {
    let is_protocol = |word: &str| ["tcp", "udp", "sctp"].contains(&&*word.to_ascii_lowercase());
    let words: Vec<&str> = name.split('_').collect();
    let is_address = name.ends_with("_PORT")
        && value
            .split_once("://")
            .is_some_and(|(protocol, _)| is_protocol(protocol));
    let is_service = |pair: &[&str]| matches!(pair, ["SERVICE", "HOST" | "PORT"]);
    let is_port =
        |it: &[&str]| it[0] == "PORT" && it[1].parse::<u16>().is_ok() && is_protocol(it[2]);
    is_address || words.windows(2).any(is_service) || words.windows(3).any(is_port)
}
