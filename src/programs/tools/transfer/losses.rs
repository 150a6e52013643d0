//! Detects that the target loses keys whose writes it has acknowledged: by eviction, a restart or a failover.
//!
//! Everything is read from `INFO`. Each node of a cluster counts the evictions of its own replicas.

use std::collections::BTreeMap;

use super::data_id::DataId;
use super::link::{Link, info_field};
use super::replicas::{Replicas, info_of};
use crate::tools::failure::Failure;
use crate::tools::output::print_warning;
use crate::tools::{members, resp};

/// Fails with a message about lost data. With `--allow-loss`, it is only a warning.
pub(in crate::tools) fn report(allows_loss: bool, message: &str) -> Result<(), Failure> {
    if !allows_loss {
        return Err(Failure::error(format!(
            "{message} (--allow-loss accepts this)"
        )));
    }
    print_warning(message);
    Ok(())
}

/// The state of a target at the last check.
pub(in crate::tools) struct Losses {
    allows_loss: bool,
    data_id: Option<DataId>,
    /// The last reply to `INFO`.
    info: String,
    /// `evicted_keys` by the `run_id` of each node.
    evicted: BTreeMap<String, u64>,
    /// Whether one of those counters has grown.
    has_evicted: bool,
    replicas: Replicas,
}

impl Losses {
    /// Reads the state before the first write.
    pub(in crate::tools) fn begin(
        target: &mut Link<'_>,
        allows_loss: bool,
    ) -> Result<Losses, Failure> {
        target.accept_empty_server();
        let info = target.info()?;
        if info.is_empty() && resp::is_error(&target.call(0, &[b"INFO"])?, b"NOPERM") {
            report(
                allows_loss,
                "evictions and restarts of the target are not detected without the permission +info",
            )?;
        }
        let mut losses = Losses {
            allows_loss,
            data_id: target.with_connection(DataId::read)?,
            info: info.clone(),
            evicted: BTreeMap::new(),
            has_evicted: false,
            replicas: Replicas::default(),
        };
        losses.replicas.observe(&info);
        losses.count_evictions(&info);
        losses.count_evictions_of_members(target);
        Ok(losses)
    }

    /// Fails if the target has evicted keys or has become a replica. Returns whether it has restarted or was replaced
    /// since the last call, so that it may lack any key.
    pub(in crate::tools) fn poll(&mut self, target: &mut Link<'_>) -> Result<bool, Failure> {
        let info = target.info()?;
        let before = std::mem::replace(&mut self.info, info.clone());
        let field = |name| info_field(&info, name);
        let has_changed = |name| field(name) != info_field(&before, name);
        self.replicas.observe(&info);
        self.count_evictions(&info);
        if !self.allows_loss {
            self.report_evictions()?;
        }
        if field("marline_version").is_none() {
            if has_changed("role") && field("role") == Some("slave") {
                let server = target.target();
                return Err(Failure::error(format!(
                    "{server} has become a replica, and its master replaces its keys"
                )));
            }
            // It was a replica in between.
            let has_former_master =
                field("master_replid2").is_some_and(|id| id.contains(|c| c != '0'));
            return Ok(has_changed("run_id") || has_changed("master_replid2") && has_former_master);
        }
        // Without the id of the cluster, a new `run_id` may be that of another member, and proves no loss.
        let is_unknown_cluster = field("cluster_enabled") == Some("1")
            && !matches!(self.data_id, Some(DataId::Cluster(_)));
        if !has_changed("run_id") || is_unknown_cluster {
            return Ok(false);
        }
        let id = target.with_connection(DataId::read)?;
        Ok(match std::mem::replace(&mut self.data_id, id) {
            Some(before)
                if self
                    .data_id
                    .as_ref()
                    .is_some_and(|id| before.has_grown_into(id)) =>
            {
                false
            }
            before if before != self.data_id => true,
            Some(DataId::Cluster(_)) => false,
            Some(DataId::Node(_)) => syncs_later(target)?,
            None => true,
        })
    }

    /// As [`Losses::poll`], for a copy that cannot write its keys again.
    pub(in crate::tools) fn check(&mut self, target: &mut Link<'_>) -> Result<(), Failure> {
        match self.poll(target)? {
            true => report(
                self.allows_loss,
                "the target has lost keys, or may have: it has restarted without its data or without sync always",
            ),
            false => Ok(()),
        }
    }

    /// Whether a check has found evictions.
    pub(in crate::tools) fn has_evicted(&self) -> bool {
        self.has_evicted
    }

    /// Fails if the connected node has evicted keys, also since the last poll.
    pub(in crate::tools) fn check_evictions(
        &mut self,
        target: &mut Link<'_>,
    ) -> Result<(), Failure> {
        if self.may_evict() {
            self.count_evictions(&target.info()?);
        }
        self.report_evictions()
    }

    fn may_evict(&self) -> bool {
        info_field(&self.info, "maxmemory_policy") != Some("noeviction")
    }

    /// Checks the other nodes of the target, after the last write and the last poll.
    pub(in crate::tools) fn finish(&mut self, target: &mut Link<'_>) -> Result<(), Failure> {
        self.count_evictions_of_members(target);
        self.report_evictions()?;
        let server = target.target();
        let Some(master) = self.replicas.promoted(server, self.allows_loss)? else {
            return Ok(());
        };
        let message =
            format!("{master} has replaced {server} as the master, and lacks the later writes");
        report(self.allows_loss, &message)
    }

    fn count_evictions(&mut self, info: &str) {
        let count = info_field(info, "evicted_keys").and_then(|digits| digits.parse::<u64>().ok());
        if let (Some(run), Some(count)) = (info_field(info, "run_id"), count)
            && let Some(before) = self.evicted.insert(run.to_owned(), count)
        {
            // CONFIG RESETSTAT resets the counter.
            self.has_evicted |= count != before && count > 0;
        }
    }

    /// A member that is down is left out: other members have replicas of its shards.
    fn count_evictions_of_members(&mut self, target: &mut Link<'_>) {
        if self.may_evict()
            && matches!(self.data_id, Some(DataId::Cluster(_)))
            && let Ok(map) = target.with_connection(members::map)
        {
            for member in target.target().members(&map) {
                if let Ok(info) = info_of(&member) {
                    self.count_evictions(&info);
                }
            }
        }
    }

    fn report_evictions(&self) -> Result<(), Failure> {
        match self.has_evicted {
            false => Ok(()),
            true => report(
                self.allows_loss,
                "the target has evicted keys: raise its maxmemory",
            ),
        }
    }
}

/// Whether a node acknowledges writes before they are synced. If it does not permit the query, the default is assumed.
fn syncs_later(node: &mut Link<'_>) -> Result<bool, Failure> {
    Ok(node.setting("sync")?.is_some_and(|when| when != "always"))
}
