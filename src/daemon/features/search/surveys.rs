//! The leader of `main` opens a moment of each local index whose [vacancy](super::vacancies) is not recorded. So the
//! record is complete before a query needs it, or a shard is lost.

use super::searches::{Readiness, Stage, Subject};
use super::{moments, vacancies};
use crate::command::ranges::MAIN;
use crate::node::Node;
use crate::reactor::app::Cx;
use crate::store::indexing::occupancy::is_local;

/// The surveys that run at once.
const RUNNING_MAX: usize = 16;

/// Lists the indexes that need one, if that list may be outdated. It is called twice a second.
pub(super) fn plan(cx: &mut Cx<'_, Node>) {
    let node = &mut *cx.app;
    let layout = node
        .loans
        .term()
        .and_then(|_| vacancies::latest_layout(&node.engine));
    let basis = node
        .loans
        .term()
        .zip(vacancies::epoch(&node.cluster, layout));
    if node.searches.surveys.basis == basis {
        return;
    }
    let mut due = Vec::new();
    if let Some((_, epoch)) = basis {
        let store = node.engine.keyspace.shard(MAIN).store();
        for (db, catalog) in store.iter().map(|(db, _)| (db, store.catalog(db))) {
            let all = catalog.definitions().filter(|it| is_local(layout, it));
            let unknown = all.filter(|it| catalog.vacancy(&it.name, epoch).is_none());
            due.extend(unknown.map(|it| Subject {
                db,
                name: it.name[..].into(),
                readiness: Readiness::Partial,
            }));
        }
    }
    let surveys = &mut node.searches.surveys;
    let is_running = |it: &Subject| {
        surveys
            .running
            .iter()
            .any(|own| own.borrow().subject == *it)
    };
    // One that ends without a record is listed again.
    surveys.basis = basis.filter(|_| due.is_empty());
    due.retain(|it| !is_running(it));
    surveys.due = due;
    advance(cx);
}

/// Ends the surveys that have their result, and begins the next ones.
pub(super) fn advance(cx: &mut Cx<'_, Node>) {
    let is_leader = cx.app.engine.keyspace.is_leader(MAIN);
    let running = &mut cx.app.searches.surveys.running;
    let count = running.len();
    running.retain(|it| is_leader && !matches!(it.borrow().stage, Stage::Open | Stage::Failed(_)));
    let mut has_changed = running.len() < count;
    while cx.app.searches.surveys.running.len() < RUNNING_MAX
        && let Some(subject) = cx.app.searches.surveys.due.pop()
    {
        let moment = moments::join(cx, subject);
        cx.app.searches.surveys.running.extend(moment);
        has_changed = true;
    }
    if has_changed {
        cx.net.request_turn();
    }
}
