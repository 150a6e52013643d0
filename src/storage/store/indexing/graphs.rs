//! The vector graphs of indexes, and what their files have. The node reads and writes those files.

use std::sync::Arc;

use marline_indexes::search::definition::Definition;
use marline_indexes::search::graph::Graph;
use marline_indexes::search::index::Index;

use super::state::{Cache, Saved};
use crate::store::databases::Databases;

impl Databases {
    /// Whether an index has a field with a graph.
    pub fn has_graphs(&self) -> bool {
        let mut all = self.iter().filter_map(|(_, it)| it.dict.indexing.as_ref());
        all.any(|it| !it.caches.is_empty())
    }

    /// Visits each committed index that has a field with a graph, with the number of its database.
    pub fn for_each_cache(&mut self, visit: &mut dyn FnMut(u8, &Index, &mut Cache)) {
        for db in 0..self.stores.len() as u8 {
            if let Some(indexing) = self.committed_dict(db).indexing.as_deref_mut() {
                indexing.follow_catalog();
                for (name, cache) in &mut indexing.caches {
                    visit(db, &indexing.live[name].index, cache);
                }
            }
        }
    }

    /// Lets the graphs change again that were being saved.
    pub fn end_graph_saves(&mut self, has_failed: bool) {
        for db in 0..self.stores.len() as u8 {
            if let Some(indexing) = self.committed_dict(db).indexing.as_deref_mut() {
                for (name, cache) in indexing.caches.iter_mut().filter(|it| it.1.is_saving) {
                    (cache.is_saving, cache.has_failed) = (false, has_failed);
                    indexing.agenda.due.insert(Arc::clone(name));
                }
            }
        }
    }

    /// Gives an index the graphs of its file, if it had one, and lets its graphs change from now on.
    pub fn restore_graphs(
        &mut self,
        db: u8,
        definition: &Arc<Definition>,
        graphs: &[Arc<Graph>],
        saved: Option<Saved>,
    ) {
        let name = &definition.name[..];
        if let Some(indexing) = self.committed_dict(db).indexing.as_deref_mut()
            && let Some((live, cache)) = indexing
                .live
                .get_mut(name)
                .zip(indexing.caches.get_mut(name))
            && Arc::ptr_eq(live.index.definition(), definition)
        {
            for graph in graphs {
                live.index.restore(Arc::clone(graph));
            }
            (cache.is_loaded, cache.saved) = (true, saved);
            indexing.agenda.due.insert(name.into());
        }
    }
}
