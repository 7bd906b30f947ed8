//! The write log: a busy disk's small writes are acknowledged from one replicated log, and drained
//! into ordinary blobs later. docs/protocol/write-log.md has the protocol and its invariants.
//!
//! | file | job |
//! | --- | --- |
//! | `disk_log` | what reads, writes, pauses and the attach call |
//! | `write_log`, `overlay` | decide when to open, append, answer, drain, trim and close |
//! | `replay` | decides which writes of a former holder's log are drained |
//! | `budget` | divides the proxy's memory among its logs |
//! | `record` | the bytes of a log blob |
//! | `counters` | its metrics |
//! | `driver` | one task for each open log, which performs the effects |
//! | `appender`, `drain`, `takeover` | those effects, at stores and shards |

mod appender;
mod budget;
mod counters;
mod disk_log;
mod drain;
mod driver;
#[cfg(test)]
mod model_tests;
mod overlay;
mod record;
mod replay;
mod takeover;
mod write_log;

pub(crate) use self::budget::LogBudget;
pub(crate) use self::disk_log::DiskLog;
pub(crate) use self::takeover::replay_range;
