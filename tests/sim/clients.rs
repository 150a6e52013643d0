//! All clients of a run. Each kind checks its own replies.

use std::time::Duration;

use super::backups::Backups;
use super::caches::Caches;
use super::documents::Documents;
use super::invalidations::Invalidations;
use super::models::ModelWorkload;
use super::moves::{self, Operator};
use super::order::Order;
use super::pipelines::Pipelines;
use super::probabilistic::Probabilistic;
use super::rights::Rights;
use super::scan;
use super::swarm::{Losses, Swarm};
use super::workload::{Counts, Workload};
use super::world::World;

/// Timeout for the last replies.
const LAST_REPLIES: Duration = Duration::from_secs(5);
/// Clients run until this many commands of the workload have succeeded, or else of the order clients.
const COMMANDS: u64 = 1_000;
/// Fewer successful commands mean that nothing was tested: of these clients, and of the model.
const COMMANDS_MIN: u64 = 100;
const MODEL_COMMANDS_MIN: u64 = 20;
/// The same two numbers for queries that return documents.
const QUERIES: u64 = 100;
const QUERIES_MIN: u64 = 20;

/// The clients. Those whose checks do not allow for the [`Losses`] of a seed are absent.
#[derive(Default)]
pub struct Clients {
    order: Option<Order>,
    caches: Option<Caches>,
    documents: Option<Documents>,
    backups: Option<Backups>,
    operator: Option<Operator>,
    workload: Option<Workload>,
    invalidations: Option<Invalidations>,
    models: Vec<ModelWorkload>,
    pipelines: Option<Pipelines>,
    probabilistic: Option<Probabilistic>,
    rights: Option<Rights>,
}

impl Clients {
    /// Prepares a bootstrapped cluster. `count`: the number of clients of the workload, if not the one that was drawn.
    pub fn start(swarm: &Swarm, count: Option<usize>, world: &mut World) -> Clients {
        let keeps_all = swarm.losses == Losses::None;
        scan::write_keys(world);
        if swarm.has_balancer {
            world.start_balancer();
        }
        let operators = Clients {
            operator: (swarm.plan.has_moves).then(|| Operator::new(swarm.has_search)),
            backups: swarm.has_bank().then(Backups::default),
            ..Clients::default()
        };
        if swarm.has_search {
            return Clients {
                documents: Some(Documents::new(swarm)),
                probabilistic: keeps_all.then(|| Probabilistic::new(swarm)),
                ..operators
            };
        }
        let drawn = (swarm.losses != Losses::Evicted).then(|| ModelWorkload::draw(swarm));
        let across = (swarm.losses != Losses::Evicted && swarm.plan.has_loans)
            .then(|| ModelWorkload::across_shards(swarm));
        let tagged = (keeps_all && swarm.plan.has_moves).then(|| ModelWorkload::large_tag(swarm));
        Clients {
            order: Some(Order::new(swarm)),
            caches: Some(Caches::default()),
            workload: keeps_all.then(|| Workload::new(swarm, count.unwrap_or(swarm.clients))),
            invalidations: keeps_all.then(Invalidations::default),
            models: drawn.into_iter().chain(across).chain(tagged).collect(),
            pipelines: (keeps_all && swarm.plan.has_loans).then(|| Pipelines::new(swarm)),
            rights: (swarm.losses != Losses::Unsynced).then(Rights::default),
            ..operators
        }
    }

    /// Checks the replies that have arrived, and sends the commands that are due.
    pub fn run(&mut self, world: &mut World) {
        self.order.iter_mut().for_each(|it| it.run(world));
        self.documents.iter_mut().for_each(|it| it.run(world));
        self.caches.iter_mut().for_each(|it| it.run(world));
        self.operator.iter_mut().for_each(|it| it.run(world));
        self.backups.iter_mut().for_each(|it| it.run(world));
        self.workload.iter_mut().for_each(|it| it.run(world));
        self.invalidations.iter_mut().for_each(|it| it.run(world));
        self.models.iter_mut().for_each(|it| it.run(world));
        self.pipelines.iter_mut().for_each(|it| it.run(world));
        self.probabilistic.iter_mut().for_each(|it| it.run(world));
        self.rights.iter_mut().for_each(|it| it.run(world));
    }

    /// When [`run`](Self::run) is due, if no reply arrives before. The other clients need no exact times.
    pub fn next_at(&self) -> u64 {
        let of_workload = self.workload.as_ref().map_or(u64::MAX, Workload::next_at);
        let of_order = self.order.as_ref().map_or(u64::MAX, Order::next_at);
        of_order.min(of_workload)
    }

    /// The outcomes of the commands of the workload.
    pub fn counts(&self) -> Counts {
        self.workload
            .as_ref()
            .map_or_else(Counts::default, |it| it.counts)
    }

    /// Whether enough commands have succeeded to end the run.
    pub fn have_enough(&self) -> bool {
        let of_workload = self.workload.as_ref().map(|it| it.counts.ok);
        let of_order = self.order.as_ref().map(|it| it.checked);
        of_workload.or(of_order).is_none_or(|it| it >= COMMANDS)
            && self.documents.iter().all(|it| it.queries >= QUERIES)
            && self
                .models
                .iter()
                .all(|it| it.replies >= MODEL_COMMANDS_MIN)
    }

    /// Runs until the accepted moves have ended, when all faults have.
    pub fn finish_moves(&mut self, world: &mut World) {
        if let Some(operator) = self.operator.take() {
            operator.leave(world);
            self.wait_for_replies(world);
            moves::finish(world);
        }
    }

    /// Checks the last replies, when all faults have ended.
    pub fn wait_for_replies(&mut self, world: &mut World) {
        self.backups.iter_mut().for_each(|it| it.end(world));
        world.run_within(LAST_REPLIES, |world| {
            world.observe_held_bundles();
            self.order.iter_mut().all(|it| it.receive_all(world))
                & self.documents.iter_mut().all(|it| it.receive_all(world))
                & self
                    .workload
                    .as_mut()
                    .is_none_or(|it| it.receive_all(world))
        });
        world.check_silences();
    }

    /// Checks the caches, and disconnects all clients.
    pub fn disconnect_all(&mut self, world: &mut World) {
        self.caches.iter_mut().for_each(|it| it.check(world));
        self.order
            .iter_mut()
            .for_each(|it| it.disconnect_all(world));
        self.documents
            .iter_mut()
            .for_each(|it| it.disconnect_all(world));
        self.probabilistic
            .iter_mut()
            .for_each(|it| it.disconnect_all(world));
        self.pipelines
            .iter_mut()
            .for_each(|it| it.disconnect_all(world));
        self.workload
            .iter_mut()
            .for_each(|it| it.disconnect_all(world));
        self.invalidations
            .iter_mut()
            .for_each(|it| it.disconnect_all(world));
        self.models
            .iter_mut()
            .for_each(|it| it.disconnect_all(world));
    }

    /// Checks the data and the histories, when the replicas are equal.
    pub fn check(&mut self, world: &mut World) {
        self.order.iter_mut().for_each(|it| it.check(world));
        self.documents.iter_mut().for_each(|it| it.check(world));
        self.pipelines.iter().for_each(Pipelines::check);
        self.rights.iter_mut().for_each(|it| it.check(world));
        self.models.iter_mut().for_each(|it| it.check(world));
        if let Some(Err(why)) = self.workload.as_mut().map(|it| it.check(world)) {
            panic!("{why}");
        }
        // Another number of shards would have to be placed first.
        let has_shards = world.layout().is_some_and(|it| it.to.slots.shards > 1);
        if has_shards && self.workload.is_some() && world.plan().eviction == "noeviction" {
            moves::bundles::check_events(world);
        }
    }

    /// Fails if so few commands have succeeded that nothing was tested.
    pub fn check_activity(&self) {
        let (of_order, counts) = (
            self.order.as_ref().map(|it| it.checked),
            self.workload.as_ref().map(|it| it.counts),
        );
        let queries = self.documents.as_ref().map(|it| it.queries);
        let of_model = self.models.iter().map(|it| it.replies).min();
        assert!(
            of_order.is_none_or(|it| it >= COMMANDS_MIN)
                && queries.is_none_or(|it| it >= QUERIES_MIN)
                && self.probabilistic.as_ref().is_none_or(|it| it.checked > 0)
                && counts.is_none_or(|it| it.ok >= COMMANDS_MIN)
                && of_model.is_none_or(|it| it >= MODEL_COMMANDS_MIN),
            "nothing was tested: order {of_order:?}, workload {counts:?}, model {of_model:?}, queries {queries:?}"
        );
    }
}
