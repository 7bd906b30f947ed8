//! What goes wrong in a run. Each module draws one family of faults into a plan, and carries out the
//! ones that the world cannot apply by itself.
//!
//! `schedule` combines the families for the safety phase, and `scripted` has the seeds that repeat one
//! situation with nothing else to disturb it.

pub(crate) mod additions;
mod ambush;
pub(crate) mod bursts;
mod client_links;
mod crash_loops;
mod deep_damage;
mod disks;
pub(crate) mod images;
mod kinds;
pub(crate) mod losses;
pub(crate) mod lulls;
pub(crate) mod mix_up;
pub(crate) mod nemesis;
pub(crate) mod outage;
mod phase_aims;
pub(crate) mod phases;
pub(crate) mod places;
pub(crate) mod rebuilds;
pub(crate) mod restoration;
pub(crate) mod scattered_rot;
pub(crate) mod schedule;
pub(crate) mod scripted;
pub(crate) mod several_disks;
pub(crate) mod times;
mod unsurvivable;
pub(crate) mod victims;
