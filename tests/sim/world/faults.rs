//! Faults of machines, links, disks, memory and clocks.

use std::sync::Arc;
use std::time::Duration;

use marline::cluster::members::repair;
use marline::config::address::Address;
use marline::directory::files::{DAMAGED, Files};
use marline::disk::values::marker::MARKER;
use marline::reactor::timer::Nanos;
use marline::server::shutdown;
use marline::testing::buggify::{self, Size};
use marline::topology::map::{META, Map, Member};
use simulation::disk::rot::Rot;
use simulation::disk::{Crash, Fault, SimDisk};
use simulation::net::SimNet;

use super::troubles::{BALANCER, Trouble};
use super::{Backup, World};

/// How long a lookup waits for a silent name server: glibc's default of two attempts of five seconds.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

impl World {
    /// The number of a node or of the [`BALANCER`] in the simulated network.
    fn network_number(&self, machine: usize) -> usize {
        match machine {
            BALANCER => self.balancer.as_ref().unwrap().at,
            node => self.machines[node - 1].at,
        }
    }

    /// Blocks the link from one machine to another, in this direction only.
    pub fn cut(&mut self, from: usize, to: usize) {
        self.log_node(from, &format!("cut to {to}"));
        self.note(Trouble::link(from, to), true);
        self.net
            .cut(self.network_number(from), self.network_number(to));
    }

    /// Sends a node SIGTERM.
    pub fn stop(&mut self, node: usize) {
        self.log_node(node, "stop");
        self.let_stop(node);
        let process = self.machine(node).process.as_mut().unwrap();
        process.with(|cx| shutdown::stop(cx.app, &mut cx.net));
    }

    /// Restores all links.
    pub fn heal(&mut self) {
        self.log("heal");
        let is_of_link = |it| matches!(it, Trouble::Link(..) | Trouble::SlowLinks);
        self.troubles.end(self.net.now(), is_of_link);
        self.net.heal();
        self.net.reset_links();
    }

    /// Sets the latency (up to `most`) and the loss of a link.
    pub fn delay_link(&mut self, from: usize, to: usize, most: Duration, loss_percent: u8) {
        self.log_node(from, &format!("slow to {to}: {most:?}, {loss_percent} %"));
        self.note(Trouble::SlowLinks, true);
        let most = most.as_nanos() as Nanos;
        let ends = (self.machines[from - 1].at, self.machines[to - 1].at);
        self.net
            .set_link(ends.0, ends.1, most / 2..=most, loss_percent);
    }

    /// Lets a round trip between any two nodes take this long, or up to a tenth less.
    pub fn set_round_trips(&mut self, time: Duration) {
        self.log(&format!("round trips of {time:?}"));
        self.note(Trouble::SlowLinks, true);
        let most = time.as_nanos() as Nanos / 2;
        for from in &self.machines {
            for to in self.machines.iter().filter(|to| to.at != from.at) {
                self.net
                    .set_link(from.at, to.at, most - most / 10..=most, 0);
            }
        }
    }

    /// Lets the name of a container lead to the node `other`, until the container is started again.
    pub fn misdirect(&mut self, node: usize, other: usize) {
        self.log_node(node, &format!("its name leads to node {other}"));
        let name = super::container_name(node);
        self.net.set_name(&name, &[self.address(other)]);
    }

    /// Lets the name server be silent, or answer again.
    pub fn silence_names(&mut self, is_silent: bool) {
        self.log(&format!("the name server is silent: {is_silent}"));
        self.note(Trouble::Names, true);
        if !is_silent {
            // The last lookups still have to time out.
            let until = self.net.now() + LOOKUP_TIMEOUT.as_nanos() as u64;
            self.troubles.end(until, |it| it == Trouble::Names);
        }
        self.net.silence_names(is_silent.then_some(LOOKUP_TIMEOUT));
    }

    /// Lets the code of a node take up to this time between two readings of its clock.
    pub fn slow_cpu(&mut self, node: usize, most: Duration) {
        self.log_node(node, &format!("CPU: steps take up to {most:?}"));
        self.note(Trouble::Flaky(node), !most.is_zero());
        self.net
            .set_step_time_max(self.machines[node - 1].at, most.as_nanos() as Nanos);
    }

    /// Stalls the turn of the next timer of a running node for this long, after the turn has read its clocks. Returns
    /// the time from now until the turn goes on.
    pub fn stall_turn(&mut self, node: usize, time: Duration) -> Duration {
        self.log_node(node, &format!("its next turn stalls for {time:?}"));
        let machine = &mut self.machines[node - 1];
        let timer = machine.process.as_mut().unwrap().next_wake().unwrap();
        let start = self.net.network_time_of(machine.at, timer);
        let end = start + time.as_nanos() as Nanos;
        machine.stall = Some(start..end);
        let left = Duration::from_nanos(end - self.net.now());
        self.note_for(Trouble::Paused(node), left);
        left
    }

    /// Makes a disk call fail, `calls` calls from now, and all later ones if `is_sticky`. This may stop the node.
    pub fn fail_disk(&mut self, node: usize, calls: u64, fault: Fault, is_sticky: bool) {
        let text = format!("disk: {fault:?} in {calls} calls, sticky: {is_sticky}");
        self.log_node(node, &text);
        self.note(Trouble::Disk(node), true);
        let machine = self.machine(node);
        machine.let_fail();
        machine
            .disk
            .fail_at(machine.disk.calls() + calls, fault, is_sticky);
    }

    /// Crashes a node in the middle of a disk call, `calls` calls from now.
    pub fn crash_in_disk_call(&mut self, node: usize, calls: u64) {
        self.log_node(node, &format!("crash in {calls} disk calls"));
        // Until the process notices that its machine is down, its reads fail.
        self.note_unreadable();
        let machine = self.machine(node);
        machine.let_fail();
        machine.disk.crash_at(machine.disk.calls() + calls);
    }

    /// Ends all errors of a disk. A process that has not noticed that its machine is down ends with it.
    pub fn repair_disk(&mut self, node: usize) {
        if self.is_up(node) && self.machines[node - 1].disk.is_down() {
            self.crash(node);
        }
        self.log_node(node, "disk: repaired");
        self.note(Trouble::Disk(node), false);
        let machine = self.machine(node);
        machine.disk.heal();
        // The node may not have noticed the last error yet.
        machine.may_fail = machine.disk.fired() != machine.fired;
    }

    /// The machine of a node disappears from the network: its peers get no RST. The disk is as after
    /// [`crash`](World::crash).
    pub fn vanish(&mut self, node: usize) {
        self.log_node(node, "vanish");
        let chance = self.net.random();
        self.remove_process(node, Crash::Random(chance), SimNet::vanish);
    }

    /// Suspends the machine of a node until [`resume`](World::resume). Its monotonic clock stands still.
    pub fn suspend(&mut self, node: usize) {
        self.log_node(node, "suspend");
        self.note(Trouble::Paused(node), true);
        let machine = self.machine(node);
        machine.is_paused = true;
        let at = machine.at;
        self.net.suspend(at);
    }

    /// Blocks the links between two nodes in both directions.
    pub fn partition(&mut self, one: usize, other: usize) {
        self.cut(one, other);
        self.cut(other, one);
    }

    /// Partitions a node from all others.
    pub fn isolate(&mut self, node: usize) {
        for other in self.nodes().filter(|&other| other != node) {
            self.partition(node, other);
        }
    }

    /// Holds back everything that one node sends to another for this long; then it arrives.
    pub fn clog(&mut self, from: usize, to: usize, time: Duration) {
        self.log_node(from, &format!("clog to {to}: {time:?}"));
        let until = self.net.now() + time.as_nanos() as Nanos;
        self.note_for(Trouble::link(from, to), time);
        self.net
            .clog(self.network_number(from), self.network_number(to), until);
    }

    /// Resets all connections between two nodes.
    pub fn reset_connections(&mut self, one: usize, other: usize) {
        self.log_node(one, &format!("reset with {other}"));
        self.note_for(Trouble::link(one, other), Duration::ZERO);
        self.net
            .reset(self.network_number(one), self.network_number(other));
    }

    /// All disk calls of a node hang for this long.
    pub fn stall_disk(&mut self, node: usize, time: Duration) {
        self.log_node(node, &format!("disk: hangs {time:?}"));
        self.note_for(Trouble::Disk(node), time);
        let until = self.net.now() + time.as_nanos() as Nanos;
        self.net.stall(self.machines[node - 1].at, until);
    }

    /// Sets how much too fast the monotonic clock of a node runs.
    pub fn set_clock_drift(&mut self, node: usize, percent: i32) {
        self.log_node(node, &format!("clock: drifts {percent} %"));
        self.net
            .set_drift(self.machines[node - 1].at, percent * 10_000);
    }

    /// Corrupts a file whose name starts with `prefix`. Returns a description, or `None` if there is nothing of this
    /// kind to corrupt. From now on the node may stop at any time, until its disk is wiped.
    pub fn rot(
        &mut self,
        node: usize,
        kind: Rot,
        prefix: &str,
        rng: &mut fastrand::Rng,
    ) -> Option<String> {
        let has_spare_replica = self.map().is_some_and(|it| it.voters(META).len() >= 3);
        let machine = self.machine(node);
        let is_read = |name: &str| !name.starts_with("spare-") && !name.starts_with(DAMAGED);
        // The digests of the checks read values, and would meet a damage before it is known to exist.
        let spills = buggify::size(Size::HotBytes, 0) > 0;
        if spills && kind == Rot::Misdirected {
            return None;
        }
        let is_repaired = |name: &str| has_spare_replica || !name.starts_with("values-");
        let may_rot = |name: &str| name.starts_with(prefix) && is_read(name) && is_repaired(name);
        let what = machine.disk.rot(kind, rng, may_rot)?;
        machine.rot = Some(kind);
        self.note_unreadable();
        self.log_node(node, &format!("rot: {what}"));
        Some(what)
    }

    fn note_unreadable(&mut self) {
        if buggify::size(Size::HotBytes, 0) > 0 {
            self.note_for(Trouble::Unreadable, Duration::ZERO);
        }
    }

    /// Flips a bit of a file.
    pub fn flip(&mut self, node: usize, name: &str, offset: usize) {
        self.log_node(node, &format!("rot: {name} at {offset}"));
        let machine = self.machine(node);
        machine.disk.flip(name, offset, 1);
        machine.rot = Some(Rot::Bit);
    }

    /// Notes that the files of a stopped node were damaged, in a way that it notices as it would a flipped bit.
    pub fn note_damage(&mut self, node: usize, what: &str) {
        self.log_node(node, &format!("rot: {what}"));
        self.machine(node).rot = Some(Rot::Bit);
    }

    /// Replaces a file of a stopped node.
    pub fn install_file(&mut self, node: usize, name: &str, bytes: &[u8]) {
        self.machine(node).disk.install(name, bytes);
    }

    /// Gives a stopped node another keyring, whose key has the same id.
    pub fn replace_keyring(&mut self, node: usize) {
        self.machine(node).keys = Some(super::keys(0));
    }

    /// The files of a node, as its process or a tool opens them.
    pub fn open_files(&self, node: usize) -> Files {
        let machine = &self.machines[node - 1];
        Files {
            disk: Arc::new(machine.disk.clone()),
            backups: Arc::new(SimDisk::new(0)),
            keys: machine.keys.clone(),
            entropy: super::entropy,
            segment_bytes: self.plan.segment_bytes,
            ballast_bytes: super::BALLAST_BYTES,
        }
        .reclaiming()
    }

    /// Follows the repairs of damaged nodes. One that has been repaired has a sound disk. One whose member is removed
    /// is refused, and gets an empty disk.
    pub(super) fn follow_repairs(&mut self) {
        for node in self.nodes() {
            let Some(state) = self.node(node).filter(|_| self.has_rot(node)) else {
                continue;
            };
            // The clients of a random run expect no clean stop, so the process ends as soon as it has begun one.
            if state.lifecycle.restarts {
                self.end_failed(node, "stopped: for its repair");
                continue;
            }
            let (repair, is_loaded) = (repair::pending(&state.cluster), !state.engine.is_loading());
            let (is_waiting, address) = (repair.is_some(), Address::from(self.address(node)));
            let name = repair.and_then(|repair| repair.former_name.as_ref());
            let is_own = |it: &Member| it.address == address || Some(&it.name) == name;
            let stays = |map: &Map| map.nodes.values().any(|it| is_own(it) && !it.is_draining);
            if is_waiting && !self.plan.has_containers && !self.map().is_none_or(stays) {
                self.wipe(node);
                self.start(node);
            } else if is_waiting {
                self.machine(node).awaits_repair = true;
            } else if is_loaded
                && std::mem::take(&mut self.machine(node).awaits_repair)
                // With this file, it has continued as its former member.
                && !self.files(node).contains_key(MARKER)
            {
                self.log_node(node, "repaired");
                self.machine(node).rot = None;
            }
        }
    }

    /// Whether the disk of a node has corrupted data.
    pub fn has_rot(&self, node: usize) -> bool {
        self.machines[node - 1].rot.is_some()
    }

    /// The number of the node's current disk; each wipe creates a new one.
    pub fn disk_number(&self, node: usize) -> u64 {
        self.machines[node - 1].disk_number
    }

    /// How often the disk of a node was replaced by a backup.
    pub fn restore_count(&self, node: usize) -> u64 {
        self.machines[node - 1].restore_count
    }

    /// The kind of corruption on the disk of a node.
    pub fn rot_of(&self, node: usize) -> Option<Rot> {
        self.machines[node - 1].rot
    }

    /// Whether corrupted data have stopped a node.
    pub fn has_stopped_by_rot(&self, node: usize) -> bool {
        let machine = &self.machines[node - 1];
        machine.rot.is_some() && machine.process.is_none() && machine.has_failed
    }

    /// Copies the disk of a node.
    pub fn back_up(&mut self, node: usize) -> Backup {
        self.log_node(node, "back up");
        let machine = self.machine(node);
        Backup {
            disk: machine.disk.fork(),
            number: machine.disk_number,
        }
    }

    /// Replaces the disk of a stopped node by a copy.
    pub fn restore(&mut self, node: usize, backup: &Backup) {
        self.log_node(node, "restore");
        let machine = self.machine(node);
        machine.restore_count += 1;
        machine.disk_number = backup.number;
        machine.disk.restore(&backup.disk);
    }

    /// Allows a running node to stop by itself.
    pub fn let_stop(&mut self, node: usize) {
        self.machine(node).let_fail();
    }

    /// Makes a disk read fail, `reads` reads from now. This may stop the node.
    pub fn fail_read(&mut self, node: usize, reads: u64) {
        self.log_node(node, &format!("disk: a read fails in {reads} reads"));
        self.note_unreadable();
        let machine = self.machine(node);
        machine.let_fail();
        machine
            .disk
            .fail_read_at(machine.disk.reads() + reads, false);
    }

    /// Sets the longest duration of a disk call; `None`: as on the other nodes.
    pub fn slow_disk(&mut self, node: usize, most: Option<Duration>) {
        self.log_node(node, &format!("disk: calls take up to {most:?}"));
        self.note(Trouble::Disk(node), most.is_some());
        let most = most.map(|most| most.as_nanos() as u64);
        self.net.set_job_delay_max(self.machines[node - 1].at, most);
    }

    /// Lets each read of cold values on another thread take this much longer.
    pub fn slow_reads(&mut self, node: usize, time: Duration) {
        let at = self.machines[node - 1].at;
        self.net.set_read_delay(at, time.as_nanos() as u64);
    }

    /// Lets each write and sync of a node take this long, and up to a twentieth longer.
    pub fn steady_disk(&mut self, node: usize, time: Duration) {
        self.slow_disk(node, Some(time / 20));
        self.net
            .set_disk_delay(self.machines[node - 1].at, time.as_nanos() as u64);
    }

    /// Limits the free space on the disk of a node; `None`: unlimited.
    pub fn limit_disk(&mut self, node: usize, bytes: Option<u64>) {
        self.log_node(node, &format!("disk: {bytes:?} bytes free"));
        self.note(Trouble::Space(node), bytes.is_some());
        let disk = &self.machine(node).disk;
        let used: u64 = disk.contents().values().map(|it| it.len() as u64).sum();
        disk.limit(bytes.map_or(u64::MAX, |bytes| used + bytes));
    }

    /// Like [`World::limit_disk`], on a disk that reports its free space.
    pub fn limit_disk_visibly(&mut self, node: usize, bytes: u64) {
        self.limit_disk(node, Some(bytes));
        self.machine(node).disk.report_space();
    }

    /// Sets `maxmemory` of a running node until its next start; 0: unlimited.
    pub fn set_maxmemory(&mut self, node: usize, bytes: usize) {
        self.log_node(node, &format!("maxmemory {bytes}"));
        self.note(Trouble::Memory(node), bytes > 0);
        if let Some(process) = &mut self.machine(node).process {
            // Nodes that spill anyway also apply their policy only beyond a `tiering-size`.
            let cold_bytes_max = bytes * usize::from(buggify::size(Size::HotBytes, 0) > 0);
            process.with(|cx| {
                let limit = &mut cx.app.config.options.memory;
                (limit.bytes_max, limit.cold_bytes_max) = (bytes, cold_bytes_max);
            });
        }
    }

    /// Lets the processes of a node refuse each reservation above so many bytes; `None`: they refuse none.
    pub fn set_spare_bytes(&mut self, node: usize, bytes: Option<usize>) {
        self.log_node(node, &format!("spare memory {bytes:?}"));
        self.note(Trouble::Memory(node), bytes.is_some());
        self.machine(node).spare_bytes = bytes;
    }

    /// Sets the election timeout of a running node, as if only this one had received the change.
    pub fn set_election_timeout(&mut self, node: usize, ms: u64) {
        self.log_node(node, &format!("election timeout {ms} ms"));
        self.note(Trouble::Flaky(node), ms != 1_000);
        let timeout = Duration::from_millis(ms);
        if let Some(process) = &mut self.machine(node).process {
            process.with(|cx| cx.app.config.options.busy.election_timeout = timeout);
        }
    }

    /// Sets the offset of the wall clock of a node.
    pub fn set_clock(&mut self, node: usize, skew_ms: i64) {
        self.log_node(node, &format!("clock: {skew_ms} ms off"));
        let machine = &mut self.machines[node - 1];
        if machine.is_paused {
            machine.hidden_until = u64::MAX;
        }
        self.net.set_wall_skew_ms(machine.at, skew_ms);
    }
}
