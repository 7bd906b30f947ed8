//! One client in each cluster, which writes whatever that cluster's role is.
//!
//! Invariant: a client begins each write after its previous one has ended, so all of its writes
//! depend on each other, across the members.

use std::time::Duration;

use hedgerow_env::{Env, Random, event};
use hedgerow_node::Node;

use super::model::{Cell, Cells, END, NOTHING, Write};
use super::mount::{BLOCKS, Mount, Opened, PROBE, with_any_length};
use super::{OPERATION_LOG, SECOND, SIDES, Sites, text};
use crate::failure::Failure;
use crate::plan::mirror::Member;

/// The most writes between mounting and unmounting.
const SESSION_WRITES: u64 = 16;
/// The longest pause between two writes. Most points then differ in every member.
const PAUSE_MS: u64 = 250;
/// The large disk gets one of so many writes that are drawn for it. Their cost is mostly their bytes.
const LARGE_ONE_IN: u64 = 12;

/// Writes until the run ends. After an error it turns to the next node.
pub(super) async fn run(sites: Sites, side: usize) {
    let (nodes, mut errors) = (sites.clusters[side].indexes(), 0);
    let mut random = sites.world.random("client");
    let mut is_first_copy = side == 1;
    while !sites.with(|state| state.is_ending) {
        let mut spared = Vec::new();
        if is_first_copy {
            // Until a new standby joins the mirror only access rules keep clients out, and these
            // clients enter below those.
            let shown = sites.show(side).await;
            let record = shown.map(|it| it.record).unwrap_or_default();
            spared = sites.plan.members();
            spared.retain(|member| record.members.iter().all(|it| it.name != member.name()));
            is_first_copy = !spared.is_empty() || record.points.is_empty() || !record.is_complete();
        }
        let turn = sites.turns[side].lock().await;
        let (own, seed) = (sites.clone(), random.bits());
        let work = move |node| session(own, side, node, seed, spared);
        let outcome = sites.on(side, nodes[errors % nodes.len()], work).await;
        drop(turn);
        errors += usize::from(outcome.is_err());
        let is_writing = sites.with(|state| state.sides[side].is_writing);
        sites
            .sleep_ms(50 + random.below(if is_writing { 200 } else { 1000 }))
            .await;
    }
}

async fn session(
    sites: Sites,
    side: usize,
    node: Node,
    seed: u64,
    spared: Vec<Member>,
) -> Result<(), String> {
    let (env, mut random) = (node.env().clone(), Random::from_seed(seed));
    let (mut mount, members) = (Mount::new(node, String::new()), sites.members(side));
    let writing = async {
        for _ in 0..=random.below(SESSION_WRITES) {
            let member = members[random.index(members.len())];
            let is_passed = member == Member::LARGE_DISK && !random.chance(1, LARGE_ONE_IN);
            if is_passed || spared.contains(&member) {
                continue;
            }
            let opened = mount.open(member).await?;
            let target = Target {
                sites: &sites,
                side,
                env: &env,
                member,
                opened,
            };
            if !sites.with(|state| state.sides[side].is_writing) {
                return target.probe().await;
            }
            target.change(&mut random).await?;
            env.sleep(Duration::from_millis(1 + random.below(PAUSE_MS)))
                .await;
        }
        Ok(())
    };
    let outcome: Result<(), String> = Box::pin(writing).await;
    mount.close().await;
    outcome
}

/// Where one write goes.
struct Target<'a> {
    sites: &'a Sites,
    side: usize,
    env: &'a Env,
    member: Member,
    opened: &'a Opened,
}

impl Target<'_> {
    /// Writes or zeroes some slots, and tells the model.
    async fn change(&self, random: &mut Random) -> Result<(), String> {
        let (sites, slots) = (self.sites, self.opened.slots());
        let first = PROBE + 1 + random.below(slots - 1);
        let count: u64 = match self.member {
            Member::LARGE_DISK => [1, 3, 20, BLOCKS][random.index(4)],
            Member::Disk(_) => [1, 1, 2, 4, 6, 20][random.index(6)],
            Member::Share | Member::Bucket => 1,
        };
        let (is_zero, mut tags, mut cells) = (random.chance(1, 4), Vec::new(), Cells::new());
        for slot in first..slots.min(first + count) {
            let tag = match self.member {
                _ if is_zero => NOTHING,
                Member::Bucket if sites.plan.variety.has_large_data => {
                    with_any_length(sites.number(), random)
                }
                _ => sites.number(),
            };
            tags.push(tag);
            cells.insert(Cell::Slot(slot), tag);
            if self.member == Member::Bucket && !is_zero {
                cells.insert(Cell::Version(tag), tag);
            }
        }
        let ticket = sites.begin_write(self.side, self.member, cells);
        self.write(first, &tags).await?;
        sites.acknowledge(self.side, ticket);
        Ok(())
    }

    /// Writes outside the model. A cluster that is known not to be the primary must refuse.
    async fn probe(&self) -> Result<(), String> {
        let (sites, began_ns) = (self.sites, self.sites.world.now_ns());
        self.write(PROBE, &[sites.number()]).await?;
        if sites.with(|state| state.sides[self.side].standby_since_ns) <= began_ns {
            let (cluster, name) = (SIDES[self.side], self.member.name());
            let text = format!("{cluster} is not the primary, but acknowledged a write to {name}");
            sites.end(Err(Failure::correctness("mirror-writer", text)));
        }
        Ok(())
    }

    async fn write(&self, first: u64, tags: &[u64]) -> Result<(), String> {
        let writing = Box::pin(self.opened.write(first, tags));
        match self.member {
            // A gateway retries for a long time while no node can hold the bucket.
            Member::Bucket => self.env.timeout(3 * SECOND, writing).await.map_err(text)?,
            Member::Disk(_) | Member::Share => writing.await,
        }
    }
}

impl Sites {
    /// Adds a write to the cluster's tenure, and returns the positions of both.
    pub(super) fn begin_write(&self, side: usize, member: Member, cells: Cells) -> (usize, usize) {
        let write = Write {
            member,
            cells,
            began_ns: self.world.now_ns(),
            acknowledged_ns: END,
        };
        self.log(&write, SIDES[side], "began");
        self.with(|state| {
            let tenure = state.sides[side].tenure;
            let writes = &mut state.tenures[tenure].writes;
            writes.push(write);
            (tenure, writes.len() - 1)
        })
    }

    /// The outcome of a write that has outlasted its tenure stays unknown.
    pub(super) fn acknowledge(&self, side: usize, (tenure, write): (usize, usize)) {
        self.with(|state| {
            if state.sides[side].tenure == tenure {
                let write = &mut state.tenures[tenure].writes[write];
                write.acknowledged_ns = self.world.now_ns();
                self.log(write, SIDES[side], "acknowledged");
            }
        });
    }

    /// A step for the story of a failure that names `write`.
    fn log(&self, write: &Write, cluster: &str, verb: &str) {
        event!(
            self.env,
            Debug,
            OPERATION_LOG,
            "{}: {cluster} {verb} {}",
            write.key(),
            write.name()
        );
    }
}
