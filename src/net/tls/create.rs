//! A private certificate authority, and certificates for the nodes of a cluster.
//!
//! ```text
//!   DIR/ca.pem          the authority's certificate: for all nodes and clients
//!   DIR/ca-key.pem      its key: issues certificates, so it stays on the machine of the administrator
//!   DIR/HOST.pem        the certificate of the node at HOST
//!   DIR/HOST-key.pem    its key
//! ```
//!
//! Files that exist are never changed. All keys are ECDSA keys on the curve P-256, which every client supports.

use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};

use crate::config::address::Address;
use crate::secrets::require_private;

/// The file with the certificate of the authority.
pub const CA: &str = "ca.pem";
const CA_KEY: &str = "ca-key.pem";
/// Validity of the authority.
const CA_DAYS: u64 = 3_650;
/// Certificates are valid from the day before: clocks differ.
const DAY: Duration = Duration::from_secs(86_400);
/// A node also answers at these addresses, to clients on its own machine.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The certificate and the key of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeFiles {
    /// The host.
    pub host: String,
    /// Its certificate.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
    /// Whether they were created now.
    pub is_new: bool,
}

/// Parses a list of hosts, which may have ports, as in `--cluster`.
///
/// # Errors
/// An item is no host name or IP address.
pub fn parse_hosts(list: &str) -> Result<Vec<String>, String> {
    let mut hosts: Vec<String> = Vec::new();
    for item in list.split(',').map(str::trim) {
        let address = item.parse::<Address>().ok();
        let address = address.or_else(|| Address::new(item, 0)).ok_or_else(|| {
            let item = item.escape_debug();
            format!("'{item}' is not a host name or an IP address")
        })?;
        if !hosts.iter().any(|host| host == address.host()) {
            hosts.push(address.host().to_owned());
        }
    }
    Ok(hosts)
}

/// What a certificate is valid for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A server, which is also a client of the other nodes.
    Node,
    /// Only a client.
    Client,
}

/// Year, month and day.
pub type Date = (i32, u8, u8);

/// Creates the authority in `directory` and a certificate for each of `hosts`, valid for `days` from `today`. Only
/// creates what is missing.
///
/// # Errors
/// A file cannot be read or written, or one of a pair is missing. The text begins with the path.
pub fn create(
    directory: &Path,
    hosts: &[String],
    days: u64,
    today: Date,
) -> Result<Vec<NodeFiles>, String> {
    create_for(Role::Node, directory, hosts, days, today)
}

/// As [`create`], for nodes or clients.
///
/// # Errors
/// As [`create`].
pub fn create_for(
    role: Role,
    directory: &Path,
    hosts: &[String],
    days: u64,
    today: Date,
) -> Result<Vec<NodeFiles>, String> {
    let shown = directory.display();
    let mut builder = DirBuilder::new();
    let created = builder.recursive(true).mode(0o700).create(directory);
    created.map_err(|error| format!("{shown}: {error}"))?;
    let (certificate, key) = (directory.join(CA), directory.join(CA_KEY));
    let mut authority = CertificateParams::default();
    authority.distinguished_name = name("Marline CA");
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut authority, today, CA_DAYS);
    let ca_key = match is_missing(&certificate, &key)? {
        true => {
            let pair = KeyPair::generate().map_err(|error| format!("ca: {error}"))?;
            let signed = authority.self_signed(&pair);
            let signed = signed.map_err(|error| format!("ca: {error}"))?;
            write_pair((&certificate, &signed.pem()), (&key, &pair.serialize_pem()))?;
            pair
        }
        false => read_key(&key)?,
    };
    let issuer = Issuer::new(authority, ca_key);
    let mut nodes = Vec::new();
    for host in hosts {
        let mut node = NodeFiles {
            host: host.clone(),
            certificate: directory.join(format!("{host}.pem")),
            key: directory.join(format!("{host}-key.pem")),
            is_new: false,
        };
        if is_missing(&node.certificate, &node.key)? {
            let issued = issue(role, host, days, today, &issuer);
            let (signed, pair) = issued.map_err(|error| format!("{host}: {error}"))?;
            write_pair((&node.certificate, &signed), (&node.key, &pair))?;
            node.is_new = true;
        }
        nodes.push(node);
    }
    Ok(nodes)
}

/// Issues the certificate of a node or client. Returns it and its key, in PEM format.
fn issue(
    role: Role,
    host: &str,
    days: u64,
    today: Date,
    issuer: &Issuer<'_, KeyPair>,
) -> Result<(String, String), rcgen::Error> {
    let names = [host]
        .into_iter()
        .chain(LOCAL.into_iter().filter(|local| *local != host));
    let names: Vec<String> = names.map(str::to_owned).collect();
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = name(host);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    if role == Role::Client {
        params.subject_alt_names.truncate(1);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    }
    params.use_authority_key_identifier_extension = true;
    set_validity(&mut params, today, days);
    let pair = KeyPair::generate()?;
    let signed = params.signed_by(&pair, issuer)?;
    Ok((signed.pem(), pair.serialize_pem()))
}

fn name(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

fn set_validity(params: &mut CertificateParams, (year, month, day): Date, days: u64) {
    let today = date_time_ymd(year, month, day);
    let days = u32::try_from(days).unwrap_or(u32::MAX);
    (params.not_before, params.not_after) = (today - DAY, today + DAY * days);
}

/// Whether both files are missing.
fn is_missing(certificate: &Path, key: &Path) -> Result<bool, String> {
    match (certificate.exists(), key.exists()) {
        (false, false) => Ok(true),
        (true, true) => Ok(false),
        (has_certificate, _) => {
            let (found, missing) = match has_certificate {
                true => (certificate, key),
                false => (key, certificate),
            };
            Err(format!(
                "{} is missing, but {} exists: restore the one, or remove the other to create both anew",
                missing.display(),
                found.display()
            ))
        }
    }
}

fn read_key(path: &Path) -> Result<KeyPair, String> {
    let shown = path.display();
    require_private(path)?;
    let text = crate::text::read(path)?;
    KeyPair::from_pem(&text).map_err(|error| format!("{shown}: {error}"))
}

/// Writes a certificate, which everyone may read, and its key. The key first: without it the certificate is useless.
fn write_pair(certificate: (&Path, &str), key: (&Path, &str)) -> Result<(), String> {
    write_new(key.0, key.1, 0o600)?;
    write_new(certificate.0, certificate.1, 0o644)
}

/// Writes a file that does not exist.
fn write_new(path: &Path, text: &str, mode: u32) -> Result<(), String> {
    let write = || -> io::Result<()> {
        let mut options = OpenOptions::new();
        let mut file = options.write(true).create_new(true).mode(mode).open(path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    write().map_err(|error| format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::TlsFiles;
    use crate::tls;

    #[test]
    fn hosts_are_parsed_with_and_without_ports() {
        let hosts = parse_hosts("Node-1:8001, node-2,10.0.0.3,[::1]:8001,node-2:8002").unwrap();
        assert_eq!(hosts, ["node-1", "node-2", "10.0.0.3", "::1"]);
        for list in ["", "a,,b", "a b", "../a"] {
            assert!(parse_hosts(list).is_err(), "{list}");
        }
    }

    #[test]
    fn a_second_run_creates_missing_certificates_only() {
        let directory = std::env::temp_dir().join(format!("marline-tls-{}", std::process::id()));
        let hosts = |list: &[&str]| list.iter().map(|&host| host.to_owned()).collect::<Vec<_>>();
        let today = (2024, 2, 29);
        let first = create(&directory, &hosts(&["a", "b"]), 36_500, today).unwrap();
        let read = |path: &Path| std::fs::read(path).unwrap();
        let before = [directory.join(CA), first[0].certificate.clone()].map(|path| read(&path));
        let second = create(&directory, &hosts(&["a", "b", "c"]), 36_500, today).unwrap();
        let after = [directory.join(CA), first[0].certificate.clone()].map(|path| read(&path));
        assert_eq!(before, after);
        let is_new: Vec<bool> = second.iter().map(|node| node.is_new).collect();
        assert_eq!(is_new, [false, false, true]);
        // Both runs have used the same authority.
        for node in &second {
            let files = TlsFiles {
                certificate: node.certificate.clone(),
                key: node.key.clone(),
                authorities: Some(directory.join(CA)),
            };
            tls::read(&files).unwrap();
        }
        let mixed = TlsFiles {
            certificate: second[0].certificate.clone(),
            key: second[1].key.clone(),
            authorities: None,
        };
        let error = tls::read(&mixed).unwrap_err();
        assert!(error.contains("does not belong to the key"), "{error}");
        std::fs::remove_file(&second[2].key).unwrap();
        let error = create(&directory, &hosts(&["c"]), 1, today).unwrap_err();
        assert!(error.contains("c-key.pem is missing"), "{error}");
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
