//! [`Mishap`]: how a host gives up a path, and when what it has sent there arrives.
//!
//! | kind | the first attempt of the write | the retry reaches |
//! | --- | --- | --- |
//! | reset | is under way at the node when the connections close | mostly the spare at that node |
//! | stall | is held back in the network, for up to half a minute | any node |
//! | takeover | is held back until its paused node has lost the disk, and the disk is free again | another node |
//!
//! Under the faults the disk often serves nobody, so that a late write has nothing to overwrite. The
//! healed cluster therefore gets a [drill](Schedule::drill) as well.
//!
//! Invariant: a node that is paused under the faults runs again before they end.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::Random;

use super::host::{Host, Path};
use super::valve::Hold;
use crate::cluster::Cluster;
use crate::plan::ground::may_lose_writes;
use crate::plan::nanoseconds;
use crate::workloads::hosts::workload::Workload;
use crate::world::{FaultAction, NodeIndex, NodeStatus};

/// A host is left alone for up to this long between two mishaps.
const GAP_MS_MAX: u64 = 1_500;
/// Longer than a lease and an election together.
const PAUSE: Duration = Duration::from_secs(8);
/// Each step of a takeover after the pause: newer writes at the successor, and the late write.
const STEP: Duration = Duration::from_millis(1_500);
/// The scales of a stall: most are shorter than any keep-alive time-out, and some longer than all.
const STALLS_MS: [u64; 8] = [100, 100, 1_200, 1_200, 1_200, 1_200, 5_000, 20_000];

/// A host's mishaps. By default they are drawn until the faults end.
#[derive(Default)]
pub(super) struct Schedule {
    next_ns: u64,
    /// One is enough, since its pause also stalls the other workloads.
    has_had_takeover: bool,
    /// What is left of a drill, the next one last.
    drill: Option<Vec<Mishap>>,
}

impl Schedule {
    /// Resets and stalls, one after the other, and in every other run a takeover.
    pub(super) fn drill(random: &mut Random) -> Self {
        let mut drill = Vec::from_iter(random.chance(1, 2).then(|| Mishap::takeover(random)));
        for _ in 0..2 {
            let stall = Mishap {
                is_takeover: false,
                stall: STEP,
                ..Mishap::takeover(random)
            };
            drill.extend([Mishap::reset(random), stall]);
        }
        Self {
            drill: Some(drill),
            ..Self::default()
        }
    }

    pub(super) fn is_over(&self, workload: &Workload) -> bool {
        match &self.drill {
            Some(left) => left.is_empty() && workload.now_ns() >= self.next_ns,
            None => !workload.has_faults(),
        }
    }

    /// The mishap that is due now, if any.
    fn next(&mut self, workload: &Workload, random: &mut Random) -> Option<Mishap> {
        let now_ns = workload.now_ns();
        if self.is_over(workload) || now_ns < self.next_ns {
            return None;
        }
        let has_time = now_ns + nanoseconds(PAUSE + STEP) < workload.ends_ns;
        let (mishap, gap) = match &mut self.drill {
            Some(left) => left.pop().map(|mishap| (mishap, mishap.stall))?,
            None => {
                let mishap = match random.below(5) {
                    0 if has_time && !self.has_had_takeover => Mishap::takeover(random),
                    0..=2 => Mishap::stall(random),
                    _ => Mishap::reset(random),
                };
                (mishap, Duration::from_millis(random.below(GAP_MS_MAX)))
            }
        };
        let length = u32::from(mishap.is_takeover) * (PAUSE + 2 * STEP);
        self.next_ns = now_ns + nanoseconds(mishap.timeout + length + gap);
        self.has_had_takeover |= mishap.is_takeover;
        Some(mishap)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Mishap {
    /// Until the host gives the path up.
    timeout: Duration,
    hold: Option<Hold>,
    /// From then until the network delivers.
    stall: Duration,
    /// The old controller goes on sending keep-alives, and answers R2Ts, until after the stall.
    lingers: bool,
    is_takeover: bool,
}

impl Mishap {
    /// Has a mishap befall the write that is about to be sent on `path`, if one is due.
    pub(super) fn strike_if_due(host: &Arc<Host>, path: &Arc<Path>, random: &mut Random) {
        let due = host.state().schedule.next(&host.workload, random);
        if let Some(mut mishap) = due {
            mishap.is_takeover &= may_pause(&host.workload.cluster, path.node);
            mishap.begin(host, path);
        }
    }

    /// Gives up a path on which a command has timed out by itself.
    pub(super) fn follow_timeout(host: &Arc<Host>, path: &Arc<Path>, random: &mut Random) {
        path.given_up.set(());
        let drawn = match host.workload.has_faults() && random.chance(1, 2) {
            true => Self::stall(random),
            false => Self::reset(random),
        };
        let timeout = Duration::ZERO;
        Self { timeout, ..drawn }.begin(host, path);
    }

    fn reset(random: &mut Random) -> Self {
        let scale_us = [300, 3_000, 30_000][random.index(3)];
        Self {
            timeout: Duration::from_micros(1 + random.below(scale_us)),
            hold: None,
            stall: Duration::ZERO,
            lingers: false,
            is_takeover: false,
        }
    }

    fn stall(random: &mut Random) -> Self {
        let scale_ms = STALLS_MS[random.index(STALLS_MS.len())];
        let lingers = random.chance(1, 2);
        let hold = Hold {
            after_writes: u32::from(random.chance(1, 4)),
            includes_admin: !lingers && random.chance(2, 3),
        };
        Self {
            timeout: Duration::from_millis(1 + random.below(200)),
            hold: Some(hold),
            stall: Duration::from_millis(scale_ms / 2 + random.below(scale_ms)),
            lingers,
            is_takeover: false,
        }
    }

    fn takeover(random: &mut Random) -> Self {
        let hold = Hold {
            after_writes: 0,
            includes_admin: false,
        };
        Self {
            timeout: Duration::from_millis(1 + random.below(200)),
            hold: Some(hold),
            stall: STEP / 2,
            lingers: true,
            is_takeover: true,
        }
    }

    fn begin(self, host: &Arc<Host>, path: &Arc<Path>) {
        host.note(&format!("at {}: {self:?}", path.node));
        if let Some(hold) = self.hold {
            path.valve.close(hold);
        }
        if self.is_takeover {
            let world = host.workload.cluster.world();
            world.apply(&FaultAction::Pause(path.node));
        }
        (host.workload).spawn(self.run(Arc::clone(host), Arc::clone(path)));
    }

    async fn run(self, host: Arc<Host>, path: Arc<Path>) {
        let (workload, world) = (&host.workload, host.workload.cluster.world());
        world.sleep(self.timeout).await;
        path.given_up.set(());
        if !self.lingers {
            path.controller.abandon();
        }
        if self.is_takeover {
            world.sleep(PAUSE).await;
            world.apply(&FaultAction::Resume(path.node));
            world.sleep(STEP).await;
            // Nothing but the old controller's claim now stands between the late write and the disk.
            host.disconnect_all();
        }
        world.sleep(self.stall).await;
        path.valve.open();
        if self.is_takeover {
            world.sleep(STEP).await;
            host.connect_all();
        } else if self.lingers {
            world.sleep(self.timeout).await;
        }
        path.controller.abandon();
        workload.count(match (self.is_takeover, self.hold) {
            (true, _) => "takeover",
            (false, Some(_)) => "stall",
            (false, None) => "reset",
        });
    }
}

fn may_pause(cluster: &Cluster, node: NodeIndex) -> bool {
    cluster.world().status(node) == NodeStatus::Up && !may_lose_writes(&cluster.plan().faults, node)
}
