//! What tenants have used, and when tokens and access keys were used last. Feature level 25.
//!
//! | kind | key | value |
//! | --- | --- | --- |
//! | 190 month | month, tenant | usage of the month's days |
//! | 191 pending | nothing for storage, or a node | what is not in table 190 yet |
//! | 192 reporters | node | how far its processes have reported |
//! | 193 samples | | the newest sample of storage, and the gaps |
//! | 194 written | | when table 190 was written last |
//! | 195 former tenant | tenant | month of its deletion, or 0 until that is known; its name |
//! | 196 last use | record table, key | time |
//!
//! Invariants: an amount is in table 190 or 191, never both; table 190 is written at most hourly.

mod last_use;
mod months;
mod query;
mod reports;
mod samples;

use std::time::Duration;

use hedgerow_protocol::{RootOutcome, USAGE_SAMPLE_DISTANCE_MAX, UsageCommand};

pub(super) use self::last_use::{forget_use, last_uses};
pub(super) use self::months::remember_tenant;
pub(super) use self::query::page;
pub(super) use self::samples::finalise;
use super::tables::Stop;
use crate::state::Update;

const MONTH: u8 = 190;
const PENDING: u8 = 191;
const REPORTERS: u8 = 192;
const SAMPLES: u8 = 193;
const WRITTEN: u8 = 194;
const FORMER_TENANT: u8 = 195;
const LAST_USE: u8 = 196;

/// A month's record takes up to 4 KiB, so a thousand of them are not written more often.
const WRITE_PERIOD: Duration = Duration::from_hours(1);

pub(super) fn apply(state: &mut dyn Update, command: &UsageCommand) -> Result<RootOutcome, Stop> {
    match command {
        UsageCommand::Report(report) => {
            reports::add(state, report)?;
            // Samples write the records, unless they fail for long.
            months::write_if_due(state, report.until, USAGE_SAMPLE_DISTANCE_MAX)?;
        }
        UsageCommand::Sample { time, held } => {
            if samples::add(state, *time, held)? {
                reports::review(state, *time)?;
                if months::write_if_due(state, *time, WRITE_PERIOD)? {
                    months::expire(state, *time)?;
                }
            }
        }
        UsageCommand::Used(uses) => last_use::note(state, uses)?,
    }
    Ok(RootOutcome::Done)
}
