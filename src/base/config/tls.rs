//! What an encrypted port demands of its clients.

/// The values of `tls-auth-clients`.
pub const CLIENT_AUTH: [&str; 3] = ["no", "optional", "yes"];
/// The values of `tls-min-version`.
pub const VERSIONS: [&str; 2] = ["1.2", "1.3"];

/// Whether clients present certificates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// None is requested.
    #[default]
    No,
    /// A client needs none, but one that it presents must be valid.
    Optional,
    /// Every client needs a valid one.
    Required,
}

/// What an encrypted port demands of its clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TlsPolicy {
    /// Whether clients present certificates.
    pub client_auth: ClientAuth,
    /// Whether TLS 1.2 is rejected.
    pub requires_tls13: bool,
}

impl TlsPolicy {
    /// Parses the values of `tls-auth-clients` and `tls-min-version`, for a port with or without a certificate and
    /// authorities.
    ///
    /// # Errors
    /// The name of the invalid option and the reason.
    pub fn parse(
        client_auth: &str,
        version: &str,
        has_certificate: bool,
        has_authorities: bool,
    ) -> Result<TlsPolicy, (&'static str, String)> {
        let invalid = |name, reason: &str| Err((name, reason.to_owned()));
        let client_auth = match client_auth {
            "no" => ClientAuth::No,
            _ if !has_certificate || !has_authorities => {
                let reason =
                    "--tls-cert and the authorities of the clients (--tls-ca) are required as well";
                return invalid("tls-auth-clients", reason);
            }
            "optional" => ClientAuth::Optional,
            "yes" => ClientAuth::Required,
            _ => {
                return invalid(
                    "tls-auth-clients",
                    "argument must be one of: no, optional, yes",
                );
            }
        };
        let requires_tls13 = match version {
            "1.2" => false,
            "1.3" if has_certificate => true,
            "1.3" => return invalid("tls-min-version", "--tls-cert is required as well"),
            _ => return invalid("tls-min-version", "argument must be one of: 1.2, 1.3"),
        };
        Ok(TlsPolicy {
            client_auth,
            requires_tls13,
        })
    }
}
