//! The protection against pages of other sites, which a visitor's browser lets send requests.

use std::net::IpAddr;

use super::{Request, Response, problem};

/// Checks that a request is meant for this `server`, and was not sent by a page of another site. Such a page can give
/// its own name the address of the server (*DNS rebinding*), so the header `Host` must have an IP address, `localhost`
/// or one of these `names`; `*` stands for all.
///
/// # Errors
/// The response.
pub fn check<'n>(
    request: &Request,
    server: &str,
    names: impl Iterator<Item = &'n str>,
) -> Result<(), Response> {
    let host = request.headers.host.as_deref().unwrap_or("localhost");
    let name = host_name(host);
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let is_known = |known: &str| known == "*" || known.eq_ignore_ascii_case(name);
    if !is_address && !names.chain(["localhost"]).any(is_known) {
        let reason = format!("this {server} is not called '{name}': see --http-hosts");
        return Err(problem(421, &reason));
    }
    let origin = request.headers.origin.as_deref();
    let site = origin.map(|origin| origin.split_once("://").map_or("", |(_, site)| site));
    match site.is_none_or(|site| site.eq_ignore_ascii_case(host)) {
        true => Ok(()),
        false => Err(problem(403, "pages of other sites may not send requests")),
    }
}

/// A host without its port.
fn host_name(host: &str) -> &str {
    let end = host.rfind(':').filter(|&at| !host[at..].contains(']'));
    &host[..end.unwrap_or(host.len())]
}
