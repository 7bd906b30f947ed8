//! One run: a cluster of production nodes in the simulated world, clients, faults, and judgement.
//!
//! Invariants: everything is a function of the [`Plan`], which is a function of the seed; a run ends
//! with a verdict, never *unknown*: safety under faults first, then convergence and service within
//! a bound once the faults are healed.

mod abandonment;
mod additions;
mod aged;
mod ambush;
mod asked_copies;
mod attendance;
mod availability;
mod backups;
mod ballot_scenarios;
mod beyond;
mod bursts;
mod caches;
mod catch_up_scenarios;
mod changes;
mod classes;
mod client_links;
mod clients;
mod cluster;
mod console;
mod contents;
mod convergence;
mod crash_loops;
mod damage_scenarios;
mod deep_damage;
pub(crate) mod deletions;
mod departures;
mod disk_nemesis;
mod drawing;
mod encryption;
mod erasure;
mod failure;
mod fault_kinds;
mod fault_times;
mod feature_levels;
mod features;
mod files;
mod formation;
mod gone;
mod group_scenarios;
mod healing;
mod hosts;
mod images;
mod incidents;
mod initiators;
mod invariants;
mod key_server;
mod keyless;
mod large_io;
mod last_disk;
mod last_reads;
mod late_scenarios;
mod late_writes;
mod layout;
mod lease_scenarios;
mod locations;
mod losses;
mod lulls;
mod management;
mod metadata_backups;
mod mix_up;
mod nbd_clients;
mod nemesis;
mod objects;
mod operating;
mod operations;
mod operators;
mod other_disks;
mod outage;
mod phase_aims;
mod phase_nemesis;
mod place_nemesis;
mod plan;
mod pool_changes;
mod pool_retirement;
mod power_scenarios;
#[cfg(test)]
mod reach_tests;
mod rebuilds;
mod recount;
mod repairs;
mod requests;
mod residences;
mod restoration;
mod run;
mod scattered_rot;
mod scenarios;
mod script;
mod service_watch;
mod services;
mod several_disks;
mod shape;
mod small_limits;
mod snapshots;
mod specialists;
mod splits;
mod staged_writer;
#[cfg(test)]
mod step_coverage;
mod struck;
pub mod survival;
mod tiers;
mod trash;
mod tuning;
mod unstruck;
mod upgrades;
mod victims;
mod webhooks;

pub use additions::Addition;
pub use aged::Aged;
pub use changes::{PolicyEdit, SettingsEdit};
pub use classes::Class;
pub(crate) use clients::DISK;
pub use cluster::Cluster;
pub(crate) use console::Console;
pub(crate) use contents::GARBAGE;
pub(crate) use convergence::converge;
pub(crate) use erasure::CODED;
pub use failure::{Failure, FailureKind};
pub use features::FeatureCounts;
pub(crate) use formation::open_new_disks;
pub use incidents::{Incident, Incidents, NO_INCIDENTS};
pub(crate) use invariants::check_invariants;
pub(crate) use large_io::{JOURNAL_SEGMENT_PAGES, with_large_blobs};
pub use last_disk::LastDisk;
pub use layout::{Layout, Place};
pub(crate) use locations::{BlockLocation, SECTOR_BYTES, block_name};
pub use losses::{Loss, Repair, Scope};
pub use mix_up::MixUp;
pub(crate) use operating::disks;
pub use operations::{ClientId, ClientOperation, Op, Operations};
pub use operators::{HALVES_MAX, OTHER_DISKS_MAX, OperatorAction, OperatorOp};
pub use outage::{Absence, Outage};
pub use plan::{Abandonment, Move, Plan, Restoration};
pub use residences::Flash;
pub use run::{Report, run_plan, run_script, run_within};
pub(crate) use run::{on_node, run_recorded};
pub use script::{SERVICE_SUCCESSES, Script};
pub use shape::Tunables;
pub use small_limits::Knobs;
pub use specialists::{Lack, Specialist};
pub use splits::Split;
pub use tiers::{Journals, Tiers};
pub use unstruck::UNSTRUCK;
pub(crate) use unstruck::names_of as unstruck_names_of;
pub use upgrades::Release;

#[expect(deprecated, reason = "former names stay exported")]
pub use operators::{HALVES_MAXIMUM, OTHER_DISKS_MAXIMUM};

/// The former name of [`Op`].
#[deprecated(note = "renamed to `Op`")]
pub use Op as Deed;

/// The former name of [`OperatorOp`].
#[deprecated(note = "renamed to `OperatorOp`")]
pub type OperatorDeed = OperatorOp;
