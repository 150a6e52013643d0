//! The files of the balancer: certificates and its password. They are read again on SIGHUP, and the certificates also
//! when they change.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use getopts::Matches;
use rustls::ClientConfig;

use crate::config::TlsFiles;
use crate::config::environment;
use crate::config::tls::{ClientAuth, TlsPolicy};
use crate::reactor::app::Cx;
use crate::tls;
use crate::tls::expiry::Expiry;
use crate::wire::encode::encode_request;

use super::balancer::Balancer;

/// The options that variables can set too, as on a node. `MARLINE_PASSWORD_FILE` and `MARLINE_TLS_CLIENT_CERT` are the
/// login of a tool's user, which the balancer must not lend to its clients.
const WITH_VARIABLES: [&str; 5] = [
    "tls-auth-clients",
    "tls-ca",
    "tls-cert",
    "tls-key",
    "tls-min-version",
];

/// The files that the command line and the environment name.
#[derive(Debug, Clone)]
pub struct Files {
    /// For connections of clients.
    tls: Option<TlsFiles>,
    policy: TlsPolicy,
    /// For connections to nodes: their authorities, and the client certificate with its key.
    node_authorities: Option<PathBuf>,
    node_certificate: Option<(PathBuf, PathBuf)>,
    /// The user of the balancer, and the file with its password.
    login: Option<(String, PathBuf)>,
}

/// What the files contain.
#[derive(Clone)]
pub struct Contents {
    tls: Option<tls::Loaded>,
    node_tls: Option<Arc<ClientConfig>>,
    login: Option<Vec<u8>>,
    expiry: Expiry,
}

impl Files {
    /// The files of a command line, which takes precedence over variables.
    ///
    /// # Errors
    /// An option lacks another one.
    pub fn new(matches: &Matches) -> Result<Files, String> {
        let value = |name: &str| match matches.opt_str(name) {
            None if WITH_VARIABLES.contains(&name) => environment::of_option(name),
            given => given,
        };
        let path = |name: &str| value(name).map(PathBuf::from);
        let pair = |prefix: &str| match (
            path(&format!("{prefix}-cert")),
            path(&format!("{prefix}-key")),
        ) {
            (None, None) => Ok(None),
            (Some(certificate), Some(key)) => Ok(Some((certificate, key))),
            _ => Err(format!(
                "--{prefix}-cert and --{prefix}-key belong together"
            )),
        };
        let option = |name: &str, default: &str| value(name).unwrap_or_else(|| default.to_owned());
        let (own, node_certificate) = (pair("tls")?, pair("tls-node")?);
        let authorities = path("tls-client-ca").or_else(|| path("tls-ca"));
        let (client_auth, version) = (
            option("tls-auth-clients", "no"),
            option("tls-min-version", "1.2"),
        );
        let policy = TlsPolicy::parse(&client_auth, &version, own.is_some(), authorities.is_some());
        let policy = policy.map_err(|(name, reason)| format!("--{name}: {reason}"))?;
        let verifies = policy.client_auth != ClientAuth::No;
        for (name, needed, is_given) in [
            ("tls-client-ca", "tls-auth-clients", verifies),
            ("tls-node-cert", "tls-ca", value("tls-ca").is_some()),
            (
                "user",
                "password-file",
                matches.opt_present("password-file"),
            ),
        ] {
            if matches.opt_present(name) && !is_given {
                return Err(format!("--{name} needs --{needed}"));
            }
        }
        Ok(Files {
            tls: own.map(|(certificate, key)| TlsFiles {
                certificate,
                key,
                authorities: authorities.filter(|_| verifies),
            }),
            policy,
            node_authorities: path("tls-ca"),
            node_certificate,
            login: path("password-file").map(|path| (option("user", "default"), path)),
        })
    }

    /// The same without the password, which may have come through a pipe.
    pub fn without_password(&self) -> Files {
        Files {
            login: None,
            ..self.clone()
        }
    }

    /// The files with certificates and their keys.
    pub fn certificates(&self) -> Vec<PathBuf> {
        let mut paths: Vec<PathBuf> = self.tls.iter().flat_map(TlsFiles::paths).collect();
        paths.extend(self.node_authorities.clone());
        paths.extend(
            self.node_certificate
                .clone()
                .into_iter()
                .flat_map(<[_; 2]>::from),
        );
        paths
    }

    /// Reads all files.
    ///
    /// # Errors
    /// One is invalid.
    pub fn read(&self) -> Result<Contents, String> {
        let tls = self
            .tls
            .as_ref()
            .map(|files| tls::load(files, self.policy, false));
        let node_tls = self
            .node_authorities
            .as_deref()
            .map(|path| match &self.node_certificate {
                Some((certificate, key)) => {
                    tls::read_client_with_certificate(Some(path), certificate, key)
                }
                None => tls::read_client(Some(path)),
            });
        let login = self.login.as_ref().map(|(user, path)| login(user, path));
        let tls = tls.transpose()?;
        let own = self
            .node_certificate
            .as_ref()
            .map(|(path, _)| path.as_path());
        let mut expiry = tls::expiry_in(own, self.node_authorities.as_deref());
        if let Some(tls) = &tls {
            expiry.extend(&tls.expiry);
        }
        Ok(Contents {
            expiry,
            tls,
            node_tls: node_tls.transpose()?,
            login: login.transpose()?,
        })
    }
}

impl Contents {
    /// Uses them for new connections.
    pub fn apply(self, cx: &mut Cx<'_, Balancer>) {
        cx.app.certificates = self.expiry;
        if let Some(login) = self.login {
            cx.app.login = login;
        }
        cx.app.encrypts_clients = self.tls.is_some();
        cx.net.set_tls(self.tls.map(|tls| tls.config));
        cx.net.set_outgoing_tls(self.node_tls);
    }
}

/// The request with which the balancer authenticates.
fn login(user: &str, path: &Path) -> Result<Vec<u8>, String> {
    let content = crate::text::read(path)?;
    let password = content.lines().next().unwrap_or_default();
    let mut request = Vec::new();
    encode_request(&["AUTH", user, password], &mut request);
    Ok(request)
}
