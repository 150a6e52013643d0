//! Options that are read from values, and their errors.

use super::*;
use values::Origin;

fn read(given: &[(&str, &str)]) -> Result<Options, (&'static str, String)> {
    read_with("secret", given)
}

fn read_with(secret_file: &str, given: &[(&str, &str)]) -> Result<Options, (&'static str, String)> {
    let mut values = Values::default();
    let file = ("cluster-secret-file", secret_file);
    values.set(file.0, file.1, Origin::Flag).expect(file.0);
    for (name, text) in given {
        values.set(name, text, Origin::Flag).expect(name);
    }
    Options::read(&values)
}

#[test]
fn cluster_and_join_are_parsed_as_addresses() {
    let options = read(&[]).unwrap();
    let standalone = (Vec::new(), None, 3);
    assert_eq!(
        (options.cluster, options.join, options.replicas),
        standalone
    );
    let options = read(&[
        ("cluster", "Node-1:8001, [fd00::1]:8001"),
        ("replicas", "5"),
    ])
    .unwrap();
    let texts: Vec<String> = options.cluster.iter().map(Address::to_string).collect();
    assert_eq!(texts, ["node-1:8001", "[fd00::1]:8001"]);
    assert_eq!(options.replicas, 5);
    let options = read(&[("join", "10.0.0.1:8001")]).unwrap();
    assert_eq!(options.join, "10.0.0.1:8001".parse().ok());
}

#[test]
fn addresses_without_a_peer_port_have_that_of_the_node() {
    let given = [
        ("peer-port", "9001"),
        ("cluster", "a:1,b:2@3"),
        ("announce", "c:4"),
    ];
    let options = read(&given).unwrap();
    assert_eq!(
        options
            .cluster
            .iter()
            .map(Address::to_string)
            .collect::<Vec<_>>(),
        ["a:1@9001", "b:2@3"]
    );
    assert_eq!(options.announce, "c:4@9001".parse().ok());
    assert_eq!(read(&[("peer-port", "8001")]).unwrap_err().0, "peer-port");
}

#[test]
fn a_cluster_whose_clients_need_passwords_requires_a_cluster_secret() {
    for users in [("password-file", "p"), ("users", "u")] {
        for nodes in [("cluster", "127.0.0.1:1"), ("join", "127.0.0.1:1")] {
            let (option, _) = read_with("", &[users, nodes]).unwrap_err();
            assert_eq!(option, "cluster-secret-file");
            assert!(read(&[users, nodes]).is_ok());
        }
        assert!(read_with("", &[users]).is_ok());
    }
}

#[test]
fn a_certificate_requires_its_key_and_in_a_cluster_an_authority() {
    let (certificate, key) = (("tls-cert", "c"), ("tls-key", "k"));
    let (authority, cluster) = (("tls-ca", "a"), ("cluster", "127.0.0.1:1"));
    let name = |given: &[_]| read(given).map(drop).map_err(|error| error.0);
    assert_eq!(name(&[certificate]), Err("tls-cert"));
    assert_eq!(name(&[key]), Err("tls-key"));
    assert_eq!(name(&[authority]), Err("tls-ca"));
    assert_eq!(name(&[certificate, key, cluster]), Err("tls-cert"));
    assert_eq!(name(&[certificate, key]), Ok(()));
    assert_eq!(name(&[certificate, key, cluster, authority]), Ok(()));
}

#[test]
fn nodes_on_other_hosts_require_a_cluster_secret() {
    for name in ["cluster", "join"] {
        let (option, reason) = read_with("", &[(name, "10.0.0.1:8001")]).unwrap_err();
        assert_eq!(option, name);
        assert!(reason.contains("--cluster-secret-file"), "{reason}");
        for address in ["127.0.0.1:8001", "[::1]:8001", "resolved-later:8001"] {
            assert!(read_with("", &[(name, address)]).is_ok(), "{address}");
        }
    }
    let wildcard = ("bind", "0.0.0.0");
    assert_eq!(read_with("", &[wildcard]).unwrap_err().0, "bind");
    assert!(read_with("", &[wildcard, ("insecure", "yes")]).is_ok());
    assert!(read_with("secret", &[wildcard]).is_ok());
}

#[test]
    #[rustfmt::skip]
    fn invalid_addresses_are_rejected_with_a_reason() {
        for (name, text, reason) in [
            ("cluster", "10.0.0.1:1,", "'' is not an address; write it as node-1:8001, 10.0.0.1:8001 or [fd00::1]:8001"),
            ("cluster", "10.0.0.1:1,10.0.0.2:1,10.0.0.1:1", "10.0.0.1:1 is listed twice"),
            ("cluster", "10.0.0.1:0", "10.0.0.1:0 has no port; use the port that the node listens on"),
            ("join", "0.0.0.0:1", "0.0.0.0:1 is not reachable; use an address that the other nodes can connect to"),
            ("join", "8001", "'8001' is not an address; write it as node-1:8001, 10.0.0.1:8001 or [fd00::1]:8001"),
            ("announce", "0.0.0.0:1", "0.0.0.0:1 is not reachable; use an address that the other nodes can connect to"),
            ("unix-socket-perm", "8", "argument must be a file mode from 0 to 777, for example 770"),
            ("bind", "a b", "argument must be an IP address or a host name, for example 127.0.0.1"),
        ] {
            assert_eq!(read(&[(name, text)]).unwrap_err(), (name, reason.to_owned()), "{text}");
        }
        let both = read(&[("cluster", "10.0.0.1:1"), ("join", "10.0.0.1:1")]).unwrap_err();
        assert_eq!(both.0, "join");
        let many: Vec<String> = (0..=NODES_MAX).map(|port| format!("10.0.0.1:{}", port + 1)).collect();
        assert_eq!(read(&[("cluster", &many.join(","))]).unwrap_err().1, "a cluster has at most 1000 nodes");
    }
