//! The class `rot`: drives rot beneath their page caches, an operator scrubs, and then nodes are lost.
//!
//! `volume` writes and reads, `survey` finds the data on the drives, `strikes` flips bits within what is
//! tolerated, and `loss` goes beyond that. `restart` starts a node on a rotten drive, and `memory`
//! restarts a cluster that knows of damage.
//!
//! | oracle | demands |
//! | --- | --- |
//! | `rot-reads` | every block that can be recovered is served, and no other |
//! | `scrub` | a scrub repairs all that can be repaired, and after a clean one nothing live is rotten |
//! | `scrub-cache` | a scrub neither fills the page cache nor empties it |
//! | `rot-loss` | exactly what is beyond repair is listed, remembered, given up and overwritten |
//!
//! Invariant: a run is a function of its plan.

mod loss;
mod memory;
mod restart;
mod strikes;
mod survey;
mod volume;

use std::collections::BTreeMap;

use hedgerow_admin::Scrub;
use hedgerow_env::Random;
use hedgerow_protocol::LOG_INDEX;

use self::volume::Volume;
use super::site::{SECOND, Site, text};
use crate::cluster::opening;
use crate::failure::Failure;
use crate::oracles::stuck;
use crate::plan::rot::{Blackout, Finder};
use crate::plan::{Plan, Rotting};
use crate::world::{Crash, DiskArea, PPM, World};

/// The cold disks that are no clones.
const FILLED_DISKS: usize = 4;

const READS: &str = "rot-reads";
const SCRUB: &str = "scrub";
const SCRUB_CACHE: &str = "scrub-cache";
const LOSS: &str = "rot-loss";

/// Starts the nodes of `plan`, and takes them through all steps.
pub(crate) async fn run(rot: Rotting, world: &World, plan: &Plan) -> Result<(), Failure> {
    let site = Site::start(world, plan, 0);
    let cluster = site.cluster.clone();
    opening::open_new_disks(&cluster).await?;
    let verdict = Box::pin(take_steps(rot, site, plan.seed)).await;
    stuck::explained(&cluster, verdict).await
}

async fn take_steps(rot: Rotting, site: Site, seed: u64) -> Result<(), Failure> {
    let mut run = Run::start(site, seed).await?;
    run.scrub_sound_drives().await?;
    if let Some(blackout) = rot.blackout {
        run.black_out(blackout).await?;
    }
    run.rot_and_scrub().await?;
    if rot.variety.restarts_on_rot {
        run.restart_on_rot().await?;
    }
    if rot.destroys_units {
        run.lose_units().await?;
    }
    run.lose_nodes().await
}

impl Site {
    fn rot(&self) -> Rotting {
        (self.cluster.plan().rot).expect("the plan has the class")
    }
}

struct Run {
    site: Site,
    random: Random,
    /// Filled once: two disks in copies, two coded ones, and perhaps a clone of one of them.
    cold: Vec<Volume>,
    /// The position of that clone's parent.
    parent: Option<usize>,
    /// Written in small pieces, through the write log.
    busy: Volume,
}

/// Whether the scrub says that all is intact now.
fn is_clean(report: &Scrub) -> bool {
    report.counts.unrepaired == 0
}

/// What a scrub has found, and where it could not repair that.
fn summary(report: &Scrub) -> String {
    let blobs = report.pools.iter().flat_map(|it| &it.unrepaired_blobs);
    let parts = report.metadata.iter().flat_map(|it| &it.unrepaired_parts);
    let (damaged, unrepaired) = (report.counts.damaged, Vec::from_iter(parts.chain(blobs)));
    let of_metadata: u64 = report.metadata.iter().map(|it| it.damaged).sum();
    format!("{damaged} damaged, {of_metadata} of them metadata, and unrepaired: {unrepaired:?}")
}

impl Run {
    /// Fills the disks, and waits until the coded ones are coded.
    async fn start(site: Site, seed: u64) -> Result<Self, Failure> {
        let mut random = Random::from_seed(seed);
        site.settle().await?;
        // A copy that moves is briefly in one store too many, and would count as a spare one.
        let hold_still = async || {
            let client = site.client();
            let changed = client.change_settings(|it| it.rebalance = false).await;
            changed.map(drop).map_err(text)
        };
        site.until(("formation", "turning rebalancing off"), hold_still)
            .await?;
        let (scheme, mut cold) = (Some(site.rot().scheme), Vec::new());
        let variety = site.rot().variety;
        for (name, form) in [
            ("copies", (variety.copies, None, false)),
            ("packed-copies", (variety.copies, None, true)),
            ("coded", (3, scheme, false)),
            ("packed-coded", (3, scheme, true)),
        ] {
            let mut volume = Volume::create(&site, name, form, &mut random).await?;
            volume.fill(&site, &mut random).await?;
            cold.push(volume);
        }
        let parent = variety.has_clone.then(|| random.index(FILLED_DISKS));
        if let Some(parent) = parent {
            let clone = cold[parent].add_clone(&site, &mut random).await?;
            cold.push(clone);
        }
        let form = (3, None, random.chance(1, 2));
        let busy = Volume::create(&site, "busy", form, &mut random).await?;
        Ok(Self {
            site,
            random,
            cold,
            parent,
            busy,
        })
    }

    /// Waits until all data has its form and is in extents, and none of it has moved for some seconds.
    async fn come_to_rest(&self) -> Result<(), Failure> {
        let site = &self.site;
        let is_at_rest = async || {
            for volume in &self.cold[2..FILLED_DISKS] {
                let units = volume.units(site).await?;
                let mut containers = units.values().map(|(blob, _)| blob.container);
                if let Some(copied) = containers.find(|it| it.scheme().is_none()) {
                    let name = volume.name;
                    return Err(format!("container {copied} of disk {name} is not coded"));
                }
            }
            let before = survey::units(site);
            site.world.sleep(4 * SECOND).await;
            let is_flushed = survey::stores(site).iter().all(|(_, store)| {
                let mut names = survey::blobs(store).into_iter();
                names.all(|it| it.container.index == LOG_INDEX || store.payload_place(it).is_some())
            });
            let is_still = is_flushed && survey::units(site) == before;
            is_still
                .then_some(())
                .ok_or_else(|| "blobs still move".to_owned())
        };
        site.until(("rest", "coming to rest"), is_at_rest).await
    }

    /// Reads every copy and fragment through the page cache, as many clients would in time.
    async fn warm_caches(&self) {
        for (node, store) in survey::stores(&self.site) {
            let read = |_| async move {
                for name in survey::blobs(&store) {
                    let length = store.blob_length(name).unwrap_or_default();
                    drop(store.read_blob(name, 0, length as usize).await);
                }
            };
            drop(self.site.on(node, read).await);
        }
    }

    async fn read_cold_disks(&mut self) -> Result<(), Failure> {
        for volume in &mut self.cold {
            volume.check(&self.site, &mut self.random).await?;
        }
        Ok(())
    }

    /// Scrubs while half of the data is cached. Nothing is damaged, and the caches stay as they are.
    async fn scrub_sound_drives(&self) -> Result<(), Failure> {
        self.come_to_rest().await?;
        self.warm_caches().await;
        let (world, nodes) = (&self.site.world, self.site.cluster.indexes());
        let cached = || -> BTreeMap<_, u64> {
            let of_node = |&node| {
                let files = world.cached_files(node, DiskArea::Extents).into_iter();
                files.map(move |(path, bytes)| ((node, path), bytes))
            };
            nodes.iter().flat_map(of_node).collect()
        };
        for node in &nodes {
            world.drop_caches(*node, PPM / 2);
        }
        let before = cached();
        let counts = self.site.scrub().await?.counts;
        if counts.damaged > 0 {
            let text = format!("a scrub of sound drives reports {counts:?}");
            return Err(Failure::correctness(SCRUB, text));
        }
        let (after, checked) = (cached(), counts.bytes_checked);
        // A segment that was freed meanwhile has taken its pages along.
        let kept = before.iter().filter(|(file, _)| after.contains_key(*file));
        let before: u64 = kept.map(|(_, bytes)| bytes).sum();
        let after: u64 = after.values().sum();
        // Indexes are read through the cache.
        if after.abs_diff(before) > checked / 8 {
            let text = format!(
                "a scrub of {checked} bytes took the cached extents from {before} to {after} bytes"
            );
            return Err(Failure::correctness(SCRUB_CACHE, text));
        }
        self.site.check_logs(false)
    }

    /// Blobs and a busy log rot, and all nodes lose power before any scrub. The log is replayed.
    async fn black_out(&mut self, blackout: Blackout) -> Result<(), Failure> {
        let (site, random) = (&self.site, &mut self.random);
        let writer = self.busy.keep_busy(site, random).await?;
        if blackout == Blackout::AllCopies {
            loss::destroy_log_record(site, random);
        }
        strikes::strike_blobs(site, random);
        // Until a later frame follows, recovery takes a damaged frame for a torn write.
        site.world.sleep(SECOND / 5).await;
        site.black_out();
        self.busy.stop(site, writer).await;
        site.settle().await?;
        match blackout {
            Blackout::SomeCopies => self.busy.check(site, random).await?,
            Blackout::AllCopies => {
                loss::give_up_log_record(site, &mut self.busy, random).await?;
            }
        }
        self.read_cold_disks().await
    }

    /// Everything rots as far as is tolerated while the log is busy, and one scrub repairs it.
    async fn rot_and_scrub(&mut self) -> Result<(), Failure> {
        self.warm_caches().await;
        let writer = self.busy.keep_busy(&self.site, &mut self.random).await?;
        strikes::strike_blobs(&self.site, &mut self.random);
        if self.site.rot().strikes_pages {
            strikes::strike_pages(&self.site, &mut self.random);
        }
        // A store repairs from its own cache what that still has, and the rest from other stores.
        for node in self.site.cluster.indexes() {
            let share_ppm = [0, PPM / 2, PPM][self.random.index(3)];
            self.site.world.drop_caches(node, share_ppm);
        }
        match self.site.rot().finder {
            Finder::Operator => {}
            Finder::Readers => self.read_cold_disks().await?,
            Finder::PeriodicScrub => {
                let is_repaired = async || survey::rotten_unit(&self.site).map_or(Ok(()), Err);
                let what = (SCRUB, "waiting for the periodic scrub");
                self.site.until(what, is_repaired).await?;
            }
        }
        let report = self.site.scrub().await?;
        if !is_clean(&report) {
            let text = format!(
                "all rot could be repaired, but the scrub reports {}",
                summary(&report)
            );
            return Err(Failure::correctness(SCRUB, text));
        }
        self.check_drives()?;
        // Only the product knows which pages of a sorted file are in use. Now no cache can deceive it.
        self.site.drop_all_caches();
        let again = self.site.scrub().await?;
        if again.counts.damaged > 0 {
            let text = format!(
                "a scrub has left nothing unrepaired, but with empty caches the next reports {}",
                summary(&again)
            );
            return Err(Failure::correctness(SCRUB, text));
        }
        self.site.has_rotten_raft_log.set(false);
        self.busy.stop(&self.site, writer).await;
        self.site.check_logs(true)
    }

    /// After a clean scrub nothing that is live is rotten, so any tolerated loss is survived.
    fn check_drives(&self) -> Result<(), Failure> {
        let rotten = survey::rotten_unit(&self.site).or_else(|| survey::rotten_record(&self.site));
        rotten.map_or(Ok(()), |what| {
            let text = format!("a scrub has left nothing unrepaired, but {what}");
            Err(Failure::correctness(SCRUB, text))
        })
    }

    /// Rows of some disks rot beyond repair, amid rot that is tolerated.
    async fn lose_units(&mut self) -> Result<(), Failure> {
        self.come_to_rest().await?;
        // A start repairs the open segments from the journal, and finishes them. After this one,
        // the next cannot save what rots.
        self.site.black_out();
        self.site.settle().await?;
        self.come_to_rest().await?;
        let count = 1 + self.random.index(3);
        let (filled, clones) = self.cold.split_at_mut(FILLED_DISKS);
        let shared = self.parent.map(|at| (at, filled[at].image.clone()));
        let mut victims = strikes::choose((0..FILLED_DISKS).collect(), count, &mut self.random);
        if let Some(parent) = self.parent.filter(|it| !victims.contains(it)) {
            victims[0] = parent;
        }
        for at in victims {
            loss::destroy_rows(&self.site, &mut filled[at], &mut self.random).await?;
        }
        if let Some((parent, before)) = shared {
            loss::inherit(&mut clones[0], &filled[parent], &before);
        }
        strikes::strike_blobs(&self.site, &mut self.random);
        self.read_cold_disks().await?;
        if is_clean(&self.site.scrub().await?) {
            let text = "a scrub reports nothing unrepaired, though some units are beyond repair";
            return Err(Failure::correctness(SCRUB, text));
        }
        for volume in &self.cold {
            loss::await_listed(&self.site, volume, false).await?;
        }
        let damaged = self.cold.iter().filter(|it| it.image.contains(&None));
        let damaged = Vec::from_iter(damaged.map(|volume| volume.name));
        memory::black_out_and_check(&self.site, &damaged).await?;
        for volume in &self.cold {
            loss::await_listed(&self.site, volume, false).await?;
        }
        loss::accept(&self.site).await?;
        self.read_cold_disks().await?;
        for (at, volume) in self.cold.iter_mut().enumerate() {
            loss::await_listed(&self.site, volume, true).await?;
            let has_clone = self.parent == Some(at);
            loss::overwrite(&self.site, (volume, has_clone), &mut self.random).await?;
        }
        let scrub = async || {
            let report = self.site.try_scrub().await?;
            (is_clean(&report).then_some(())).ok_or_else(|| summary(&report))
        };
        let what = (LOSS, "scrubbing after the loss was accepted");
        self.site.until(what, scrub).await?;
        self.check_drives()
    }

    /// Empties all caches, takes away as many nodes as is tolerated, and reads everything.
    async fn lose_nodes(&mut self) -> Result<(), Failure> {
        let site = &self.site;
        let losses = site.rot().tolerated_losses();
        for node in strikes::choose(site.cluster.indexes(), losses, &mut self.random) {
            site.note(&format!("node {node} is lost"));
            site.world.crash(node, Crash::POWER);
        }
        match self.random.chance(2, 3) {
            true => site.black_out(),
            false => site.drop_all_caches(),
        }
        self.read_cold_disks().await?;
        self.busy.check(&self.site, &mut self.random).await?;
        self.site.check_logs(false)
    }
}
