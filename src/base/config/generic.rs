//! The variables with which tutorials for distributed stores start their nodes and balancers.
//!
//! Other programs use names such as `PORT`, too. So they count only beside `CURRENT_NODE_URL` and `CLUSTER_NODES`, or
//! for the balancer beside `DATABASE_NODES`, and never against an option.

use super::address::Address;
use super::table::DEFAULT_DATA;

/// A variable, the option that it stands for, and the value of that option.
pub type Taken = (&'static str, &'static str, String);

const OWN_URL: &str = "CURRENT_NODE_URL";
const NODES: &str = "CLUSTER_NODES";

fn get<'v>(variables: &'v [(String, String)], name: &str) -> Option<&'v str> {
    let (_, value) = variables.iter().find(|(other, _)| other == name)?;
    Some(value.trim()).filter(|value| !value.is_empty())
}

/// `host:port` of a URL such as `http://localhost:8001/`. Anything else is left to the check of its option.
fn address(url: &str) -> String {
    let rest = url.strip_prefix("http://").unwrap_or(url);
    rest.trim_end_matches('/').to_ascii_lowercase()
}

fn addresses(urls: &str) -> Vec<String> {
    let urls = urls.split(',').map(str::trim);
    urls.filter(|url| !url.is_empty()).map(address).collect()
}

/// The options of a node that follow from its environment, except those for which `is_given` holds.
pub(super) fn of_node(
    variables: &[(String, String)],
    is_given: impl Fn(&str) -> bool,
) -> Vec<Taken> {
    let get = |name| get(variables, name);
    let (Some(own), Some(mut nodes)) = (get(OWN_URL).map(address), get(NODES).map(addresses))
    else {
        return Vec::new();
    };
    let parsed = own.parse::<Address>().ok();
    let named = |name| Some((name, get(name)?.to_owned()));
    let port = named("PORT").or(parsed.as_ref().map(|it| (OWN_URL, it.port().to_string())));
    let is_local =
        |it: &Address| it.host() == "localhost" || it.ip().is_some_and(|ip| ip.is_loopback());
    let bind = parsed.and_then(|it| match is_local(&it) {
        true => it.ip().map(|ip| ip.to_string()),
        false => Some("0.0.0.0".to_owned()),
    });
    // The nodes of one machine are started in the same directory.
    let data = named("NODE_NAME").or(port.clone()).map(|(variable, name)| {
        (
            variable,
            format!("{DEFAULT_DATA}-{}", name.replace('/', "-")),
        )
    });
    if !nodes.contains(&own) {
        nodes.push(own.clone());
    }
    let all = [
        ("port", port),
        ("bind", bind.map(|ip| (OWN_URL, ip))),
        ("announce", (!is_given("port")).then_some((OWN_URL, own))),
        (
            "cluster",
            (!is_given("join")).then(|| (NODES, nodes.join(","))),
        ),
        (
            "data",
            data.filter(|_| !is_given("cluster") && !is_given("join")),
        ),
        ("replicas", named("REPLICATION_FACTOR")),
    ];
    let open = all.into_iter().filter(|(option, _)| !is_given(option));
    open.filter_map(|(option, found)| found.map(|(variable, value)| (variable, option, value)))
        .collect()
}

/// The options of the balancer that follow from its environment.
pub fn of_balancer(variables: &[(String, String)]) -> Vec<Taken> {
    let Some(nodes) = get(variables, "DATABASE_NODES") else {
        return Vec::new();
    };
    let mut taken = vec![("DATABASE_NODES", "nodes", addresses(nodes).join(","))];
    taken.extend(get(variables, "LB_PORT").map(|port| ("LB_PORT", "port", port.to_owned())));
    taken
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(variables: &str, given: &[&str]) -> String {
        let pairs = variables.split(' ').filter_map(|it| it.split_once('='));
        let variables: Vec<_> = pairs
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        let taken = of_node(&variables, |name| given.contains(&name));
        let texts: Vec<_> = taken
            .iter()
            .map(|(_, option, value)| format!("{option}={value}"))
            .collect();
        texts.join(" ")
    }

    #[test]
    fn the_variables_count_only_together_and_never_against_an_option() {
        assert_eq!(options("PORT=1 NODE_NAME=a REPLICATION_FACTOR=2", &[]), "");
        assert_eq!(options("PORT=1 CLUSTER_NODES=http://a:1", &[]), "");
        let local = "CURRENT_NODE_URL=http://localhost:2/ CLUSTER_NODES=http://localhost:1,http://localhost:2\r";
        assert_eq!(
            options(local, &[]),
            "port=2 announce=localhost:2 cluster=localhost:1,localhost:2 data=marline-data-2"
        );
        assert_eq!(options(local, &["port", "join"]), "");
        assert_eq!(
            options(
                "CURRENT_NODE_URL=http://b:1 CLUSTER_NODES=http://a:1 PORT=5 NODE_NAME=../b REPLICATION_FACTOR=2",
                &[]
            ),
            "port=5 bind=0.0.0.0 announce=b:1 cluster=a:1,b:1 data=marline-data-..-b replicas=2"
        );
    }
}
