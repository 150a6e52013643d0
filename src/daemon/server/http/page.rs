//! The page of a node for browsers: the state of the cluster, keys, a console, and jobs.
//!
//! It consists of the files in `page/`, asks no other host, and runs no script but its own. Without JavaScript it is a
//! table. It gets everything by commands (`/v1/commands`), with the rights of the user.

use std::fmt::Write;

use crate::wire::decode::Value;
use crate::wire::http::Response;

use super::exchange::{Action, command};
use super::json;

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript";
/// What the page may load and who may embed it.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const INDEX: &str = include_str!("page/index.html");
/// Path, media type and content.
#[rustfmt::skip]
const FILES: [(&str, &str, &str); 19] = [
    ("/page/census.js", SCRIPT, include_str!("page/census.js")),
    ("/page/changes.js", SCRIPT, include_str!("page/changes.js")),
    ("/page/charts.js", SCRIPT, include_str!("page/charts.js")),
    ("/page/common.js", SCRIPT, include_str!("page/common.js")),
    ("/page/console.js", SCRIPT, include_str!("page/console.js")),
    ("/page/documents.js", SCRIPT, include_str!("page/documents.js")),
    ("/page/editor.js", SCRIPT, include_str!("page/editor.js")),
    ("/page/events.js", SCRIPT, include_str!("page/events.js")),
    ("/page/indexes.js", SCRIPT, include_str!("page/indexes.js")),
    ("/page/jobs.js", SCRIPT, include_str!("page/jobs.js")),
    ("/page/keys.js", SCRIPT, include_str!("page/keys.js")),
    ("/page/nodes.js", SCRIPT, include_str!("page/nodes.js")),
    ("/page/page.js", SCRIPT, include_str!("page/page.js")),
    ("/page/page.css", "text/css", include_str!("page/page.css")),
    ("/page/queries.js", SCRIPT, include_str!("page/queries.js")),
    ("/page/ranges.js", SCRIPT, include_str!("page/ranges.js")),
    ("/page/sketches.js", SCRIPT, include_str!("page/sketches.js")),
    ("/page/uplot.js", SCRIPT, include_str!("page/uplot.js")),
    ("/page/uplot.css", "text/css", include_str!("page/uplot.css")),
];

/// A file of the page.
pub fn file(path: &str) -> Option<Response> {
    let (_, content_type, content) = FILES.iter().find(|(name, ..)| *name == path)?;
    let response = Response::new(200, content_type, *content);
    Some(response.with("Cache-Control", "no-cache"))
}

/// The page itself.
pub fn page() -> Action {
    Action::Report(vec![command(&["INFO", "NODES"])], index)
}

/// The page for the reply to INFO NODES.
fn index(replies: &[Value]) -> Response {
    let Some(info) = replies.first().and_then(Value::text) else {
        return json::failed(replies);
    };
    let fields = || info.lines().filter_map(|line| line.split_once(':'));
    let verdict = fields().find(|(name, _)| *name == "marline_verdict");
    let verdict = verdict.map_or("Failing: the state is unknown", |(_, text)| text);
    let state = verdict.split(':').next().unwrap_or_default();
    let mut table = "<table><tr><th>node<th>state".to_owned();
    for (name, text) in fields().filter(|(name, _)| name.starts_with("node")) {
        let _ = write!(
            table,
            "<tr><td>{}<td>{}",
            escaped(name),
            escaped(&text.replace(',', ", "))
        );
    }
    table.push_str("</table>");
    // From the last placeholder to the first, because a zone or an address may contain their names.
    let html = INDEX
        .replacen("TABLE", &table, 1)
        .replacen("VERDICT", &escaped(verdict), 1)
        .replacen("STATE", &escaped(&state.to_ascii_lowercase()), 1);
    Response::new(200, HTML, html)
        .with("Content-Security-Policy", POLICY)
        .with("Cache-Control", "no-store")
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_a_table_without_scripts_and_is_small() {
        let info = "marline_verdict:Degraded: <b>TABLE\r\nnode1:address=a:1,leads=1\r\n";
        let response = index(&[Value::Bulk(info.into())]);
        let html = String::from_utf8(response.body).expect("UTF-8");
        assert!(html.contains("<h1 id=\"verdict\">Degraded: &lt;b&gt;TABLE</h1>"));
        assert!(html.contains("<header class=\"degraded\""));
        assert!(html.contains("<td>node1<td>address=a:1, leads=1"));
        let bytes: usize = FILES.iter().map(|(_, _, content)| content.len()).sum();
        assert!(bytes + html.len() <= 150_000, "{bytes} bytes");
        // No other host is asked.
        for (path, _, content) in FILES.iter().filter(|(path, ..)| !path.contains("uplot")) {
            assert!(!content.contains("://"), "{path}");
        }
    }
}
