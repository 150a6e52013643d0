//! The hosts for which the certificate of a node is valid: other nodes can reach it under no other name.

use rustls::pki_types::{CertificateDer, ServerName};
use webpki::EndEntityCert;

/// The hosts of a certificate.
#[derive(Debug, Clone)]
pub struct Hosts {
    certificate: CertificateDer<'static>,
    /// Its names except `localhost`, first those that begin with the name of this machine, which also replaces a `*`.
    pub names: Vec<String>,
}

impl Hosts {
    /// The hosts of the certificate of this machine.
    pub(super) fn of(certificate: CertificateDer<'static>) -> Hosts {
        let machine = nix::unistd::gethostname().unwrap_or_default();
        let label = |name: &str| name.split('.').next().unwrap_or(name).to_ascii_lowercase();
        let machine = label(&machine.to_string_lossy());
        let parsed = EndEntityCert::try_from(&certificate);
        let names = parsed
            .iter()
            .flat_map(|it| it.valid_dns_names())
            .filter(|&name| name != "localhost");
        let mut names: Vec<String> = names.map(|name| name.replace('*', &machine)).collect();
        names.sort_by_key(|name| label(name) != machine);
        Hosts { certificate, names }
    }

    /// Whether the certificate is valid for a name or an IP address.
    pub fn contains(&self, host: &str) -> bool {
        let both = EndEntityCert::try_from(&self.certificate)
            .ok()
            .zip(ServerName::try_from(host).ok());
        both.is_some_and(|(certificate, host)| {
            certificate.verify_is_valid_for_subject_name(&host).is_ok()
        })
    }
}
