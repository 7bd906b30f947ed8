//! Disasters with explicit plans. Each test builds its precondition and asserts it, so it passes
//! under any seed. The seed only varies latencies, the background workload and the crashes.

use hedgerow_admin::{FlatteningState, NewSnapshot};
use hedgerow_env::Tuning;
use hedgerow_protocol::{GroupSource, PolicyChange, RecoveredDisk};

use super::volume::NOTHING;
use super::workload::LOG;
use super::*;
use crate::plan::form::Form;

/// Two of three nodes are destroyed.
const MAJORITY_LOST: Disaster = Disaster {
    nodes: 3,
    victims: 2,
    is_isolated: false,
    has_dump: true,
    victims_return: true,
    may_split: true,
    variety: None,
    burst: None,
};

/// A write may fail while the nodes elect leaders or wait for a lease.
const WRITE_ATTEMPTS_MAX: u32 = 10;

/// A running cluster that has the workload's disks, and the history of their contents.
struct Bed {
    site: Site,
    history: History,
    random: Random,
}

/// Runs `scenario` on a cluster with this many shards and production's tuning.
fn check<F>(disaster: Disaster, shards: u32, scenario: impl FnOnce(Bed) -> F + Send + 'static)
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let plan = Plan {
        shards,
        tuning: Some(Tuning::default()),
        ..Plan::plain()
    };
    check_plan(disaster.plan(&plan), scenario);
}

fn check_plan<F>(plan: Plan, scenario: impl FnOnce(Bed) -> F + Send + 'static)
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let disaster = plan.disaster.unwrap();
    let mut random = Random::from_seed(plan.seed);
    let run = move |site: Site| async move {
        let mut history = History::default();
        site.settle().await?;
        history.create(&site, &mut random).await?;
        let mut bed = Bed {
            site,
            history,
            random,
        };
        // This disk is overwritten after a recovery. Stores must keep its old blobs until the
        // recovery is finished, and free them afterwards.
        bed.fill("small").await;
        Box::pin(scenario(bed)).await
    };
    let on_site = move |world| async move { super::on_site(disaster, &world, &plan, run).await };
    in_world(0, false, on_site).unwrap();
}

impl Bed {
    fn position(&self, disk: &str) -> usize {
        let labels = self.history.labels();
        labels.iter().position(|label| label == disk).unwrap()
    }

    /// Runs the background workload, and returns a dump of the metadata from after it.
    async fn work_and_dump(&mut self) -> Result<Vec<DumpPage>, Failure> {
        let site = &self.site;
        (self.history.work(site, &site.members, &mut self.random)).await;
        site.settle().await?;
        site.until("dumping", || site.dump()).await
    }

    /// Writes `tag` to one block through `node`, and panics unless that is acknowledged.
    async fn write(&mut self, node: NodeIndex, disk: &str, cell: usize, tag: u64) {
        let at = self.position(disk);
        for _ in 0..WRITE_ATTEMPTS_MAX {
            let written = self.history.volumes[at].write(&self.site, node, cell, vec![tag]);
            if written.await.is_ok() {
                return;
            }
            self.site.env.sleep(5 * SECOND).await;
        }
        panic!("no write to block {cell} of {disk} was acknowledged");
    }

    /// Writes new contents to one block through `node`.
    async fn write_new(&mut self, node: NodeIndex, disk: &str, cell: usize) {
        let tag = self.history.tag(self.position(disk), &mut self.random);
        self.write(node, disk, cell, tag).await;
    }

    /// Writes new contents to every block of `disk` that the workload uses.
    async fn fill(&mut self, disk: &str) {
        for cell in 0..self.history.volumes[self.position(disk)].cells.len() {
            self.write_new(NodeIndex(0), disk, cell).await;
        }
    }

    async fn snapshot(&mut self, disk: &str, name: &str) {
        let new = NewSnapshot {
            name: name.into(),
            description: String::new(),
            keep_seconds: None,
        };
        let client = self.site.client(&self.site.members);
        client.create_snapshot(disk, new, None).await.unwrap();
        let mut snapshot = self.history.volumes[self.position(disk)].clone();
        snapshot.snapshot = Some(name.into());
        self.history.volumes.push(snapshot);
    }

    /// Flattens a clone, and waits until that is done.
    async fn flatten(&self, clone: &str) -> Result<(), Failure> {
        let client = self.site.client(&self.site.members);
        let disk = client.find_disk(clone).await.unwrap();
        client.flatten_disk(&disk).await.unwrap();
        let is_done = async || match client.show_disk(clone).await {
            Ok(details) if details.flattening == FlatteningState::Done => Ok(()),
            other => Err(format!("{other:?}")),
        };
        self.site.until("flattening", is_done).await
    }

    /// The nodes that have a copy of some container of `disk`.
    async fn holders(&self, disk: &str) -> Vec<NodeIndex> {
        let client = self.site.client(&self.site.members);
        let nodes = client.locate_disk(disk).await.unwrap().nodes;
        let holders = nodes.iter().filter(|node| node.containers > 0);
        Vec::from_iter(holders.map(|node| self.site.world.find(&node.name).unwrap()))
    }

    /// Waits until `node` has rewritten a blob without its dead grains.
    async fn trim_blobs_at(&self, node: NodeIndex) {
        let has_trimmed = |node: Node| async move {
            let mut is_found = false;
            for store in node.stores() {
                store.flush().await.unwrap();
                for name in store.list(None, 10_000).await.unwrap() {
                    let copy = store.header_and_dead_grains(name).await.unwrap();
                    is_found |= copy.is_some_and(|(header, _)| header.is_trimmed());
                }
            }
            is_found
        };
        self.site.env.sleep(10 * SECOND).await;
        let found = self.site.on((node, 60 * SECOND), has_trimmed).await;
        assert_eq!(found, Some(true), "no blob was trimmed");
    }

    /// Destroys `victims`, and recovers the cluster under all oracles.
    async fn recover_from(
        &mut self,
        victims: &[NodeIndex],
        dump: &[DumpPage],
    ) -> Result<(RecoveryReport, Differences), Failure> {
        assert_eq!(victims.len(), self.site.disaster.victims);
        self.site.destroy(victims);
        let (history, random) = (&mut self.history, &mut self.random);
        (self.site.survive_recovery(history, victims, dump, random)).await
    }
}

fn reported<'a>(report: &'a RecoveryReport, disk: &str) -> &'a RecoveredDisk {
    report.disks.iter().find(|it| it.name == disk).unwrap()
}

#[test]
fn a_stale_minority_reports_all_that_it_lacks() {
    let disaster = Disaster {
        is_isolated: true,
        ..MAJORITY_LOST
    };
    check(disaster, 2, |mut bed| async move {
        let victims = [NodeIndex(1), NodeIndex(2)];
        let dump = bed.work_and_dump().await?;
        bed.site.catch_up().await?;
        bed.site.isolate(&victims);
        bed.write_new(victims[0], "small", 0).await;

        let (report, differences) = bed.recover_from(&victims, &dump).await?;
        assert!(differences.stale > 0, "the survivor missed the last write");
        assert!(reported(&report, "small").is_possibly_stale);
        Ok(())
    });
}

#[test]
fn a_survivor_that_was_up_to_date_loses_nothing_that_it_has_a_copy_of() {
    check(MAJORITY_LOST, 2, |mut bed| async move {
        let (survivor, victims) = (NodeIndex(0), [NodeIndex(1), NodeIndex(2)]);
        let dump = bed.work_and_dump().await?;
        bed.site.catch_up().await?;
        assert!(bed.holders("small").await.contains(&survivor));

        let (report, differences) = bed.recover_from(&victims, &dump).await?;
        assert_eq!(differences.stale, 0);
        assert_eq!(reported(&report, "small").lost_bytes, 0);
        Ok(())
    });
}

#[test]
fn a_group_without_a_replica_comes_back_from_a_dump_and_the_blobs() {
    let disaster = Disaster {
        nodes: 4,
        victims: 3,
        may_split: false,
        ..MAJORITY_LOST
    };
    check(disaster, 1, |mut bed| async move {
        let site = &bed.site;
        let dump = site.until("dumping", || site.dump()).await?;
        // Only their blobs record these writes once the shard is lost.
        bed.fill(LOG).await;
        bed.site.catch_up().await?;
        let [_root, victims] = &bed.site.replica_hosts()[..] else {
            panic!("one shard has all maps");
        };

        let (report, _) = bed.recover_from(victims, &dump).await?;
        let shard = &report.groups[1];
        assert!(matches!(shard.source, GroupSource::Dump(_)), "{shard:?}");
        assert!(shard.replayed_blobs > 0, "{shard:?}");
        assert_eq!(reported(&report, LOG).lost_bytes, 0);
        Ok(())
    });
}

#[test]
fn writes_in_trimmed_blobs_come_back_and_lost_files_stay_hidden() {
    let disaster = Disaster {
        nodes: 4,
        victims: 3,
        may_split: false,
        ..MAJORITY_LOST
    };
    let mut plan = disaster.plan(&Plan::plain());
    (plan.shards, plan.tuning) = (1, Some(Tuning::default()));
    // A flush leaves dead grains out only if the store has heard of them before.
    plan.tunables.as_mut().unwrap().limits.flush_ms = 120_000;
    check_plan(plan, |mut bed| async move {
        let (site, client) = (&bed.site, bed.site.client(&bed.site.members));
        // So the survivor has the data of the files whose rows are lost.
        let everywhere = PolicyChange {
            replication_factor: Some(4),
            ..PolicyChange::default()
        };
        let seen = client.show_disk(share::NAME).await.unwrap();
        client.set_policy(&seen, everywhere).await.unwrap();
        site.catch_up().await?;
        let dump = site.until("dumping", || site.dump()).await?;
        bed.fill(share::NAME).await;
        let [_root, victims] = &bed.site.replica_hosts()[..] else {
            panic!("one shard has all maps");
        };
        let survivor = (0..4)
            .map(NodeIndex)
            .find(|it| !victims.contains(it))
            .unwrap();
        let at = bed.position("small");
        let tags = Vec::from_iter((0..8).map(|_| bed.history.tag(at, &mut bed.random)));
        let written = bed.history.volumes[at].write(&bed.site, survivor, 0, tags);
        written.await.unwrap();
        // The first block dies, and the others have no other blob.
        bed.write_new(survivor, "small", 0).await;
        bed.trim_blobs_at(survivor).await;
        bed.site.catch_up().await?;

        let (report, _) = bed.recover_from(victims, &dump).await?;
        assert_eq!(reported(&report, "small").lost_bytes, 0);
        Ok(())
    });
}

#[test]
fn the_snapshots_of_a_flattened_clone_are_reported_with_what_they_inherit() {
    check(MAJORITY_LOST, 2, |mut bed| async move {
        // The snapshot inherits a block that has one copy. The clone itself discards the block.
        bed.write_new(NodeIndex(0), "single", 0).await;
        let parent = bed.position("single");
        (bed.history
            .add_clone(&bed.site, parent, "flat", &mut bed.random))
        .await?;
        bed.snapshot("flat", "before").await;
        bed.write(NodeIndex(0), "flat", 0, NOTHING).await;
        bed.flatten("flat").await?;
        bed.site.catch_up().await?;
        let [holder] = bed.holders("single").await[..] else {
            panic!("the block has one copy");
        };
        let victims = [holder, NodeIndex((holder.0 + 1) % 3)];

        let (report, differences) = bed.recover_from(&victims, &[]).await?;
        assert_eq!(differences.lost, 2, "in the parent and in the snapshot");
        let clone = reported(&report, "flat");
        assert_eq!((clone.lost_bytes, clone.has_damaged_snapshots), (0, true));
        Ok(())
    });
}

#[test]
fn an_accepted_loss_takes_only_what_was_listed() {
    let disaster = Disaster {
        nodes: 4,
        victims: 1,
        victims_return: false,
        ..MAJORITY_LOST
    };
    check(disaster, 2, |mut bed| async move {
        bed.work_and_dump().await?;
        bed.fill("single").await;
        bed.site.catch_up().await?;
        let victim = bed.holders("single").await[0];
        bed.site.destroy(&[victim]);

        let (history, random) = (&mut bed.history, &mut bed.random);
        let differences = bed.site.survive_loss(history, victim, random).await?;
        assert!(differences.lost > 0, "the victim had the only copy");
        assert_eq!(differences.stale, 0);
        Ok(())
    });
}

#[test]
fn the_writes_in_a_survivors_log_come_back() {
    let disaster = Disaster {
        burst: Some(Form::default()),
        ..MAJORITY_LOST
    };
    check(disaster, 2, |mut bed| async move {
        let victims = [NodeIndex(1), NodeIndex(2)];
        bed.site.catch_up().await?;
        (bed.history
            .begin_burst(&bed.site, victims[0], &mut bed.random))
        .await;
        bed.site.destroy(&victims);
        let logged = bed.site.logged_cells(&bed.history.burst).await?;
        assert!(!logged.is_empty(), "the survivor has a part of the log");

        let (history, random) = (&mut bed.history, &mut bed.random);
        (bed.site.survive_recovery(history, &victims, &[], random)).await?;
        Ok(())
    });
}
