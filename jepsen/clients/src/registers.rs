//! Clients of the workload `cas-register`: each register is a block of a clustered disk, and
//! compare-and-set is COMPARE AND WRITE. The clients are spread over all portals.
//!
//! Invariants: no command is repeated; a block is a function of its value, so a torn one reads as
//! something that nobody wrote; a miscompare counts as "did not happen".

use std::collections::BTreeSet;

use hedgerow_env::BoxFuture;
use hedgerow_iscsi::initiator::{Command, CommandError, InitiatorSession};
use hedgerow_jepsen::corruption::{Corruption, Source};
use hedgerow_jepsen::history::Value;
use hedgerow_jepsen::run::workload::RegisterPlan;
use hedgerow_jepsen::run::workload::block::{BlockPlan, Span};
use hedgerow_jepsen::run::{Client, Completion, Operation};

use crate::iscsi::{BlockClient, was_not_begun};

const BLOCK_BYTES: u32 = 512;
/// Room for the most keys that a plan may have.
const DISK_BYTES: u64 = 1 << 30;

/// The disk of these registers. Every client keeps to a portal of its own.
pub(crate) fn disk_of(plan: RegisterPlan) -> BlockPlan {
    let keys = Span {
        first: 0,
        count: plan.keys.into(),
    };
    BlockPlan {
        block_size: BLOCK_BYTES,
        disk_bytes: DISK_BYTES,
        hot: vec![keys],
        image: keys,
        largest: 1,
        reads_percent: plan.reads_percent,
        skew: plan.skew,
        stray_one_in: 1,
        strays_read: false,
        compression: false,
    }
}

/// A value and its complement, repeated, so that no value is a block of zeros.
fn block(value: i64) -> Vec<u8> {
    let pattern = [value.to_be_bytes(), (!value).to_be_bytes()].concat();
    pattern.repeat(BLOCK_BYTES as usize / pattern.len())
}

/// What the block `key` reads as.
fn value(key: u64, bytes: &[u8]) -> Value {
    match bytes.first_chunk().map(|first| i64::from_be_bytes(*first)) {
        Some(value) if block(value) == bytes => Value::Int(value),
        _ if bytes == [0; BLOCK_BYTES as usize] => Value::Nil,
        _ => {
            Corruption::describe(bytes, key * u64::from(BLOCK_BYTES), &sources(bytes)).into_value()
        }
    }
}

/// The writes whose patterns are in corrupt `bytes`, and zeros.
fn sources(bytes: &[u8]) -> Vec<Source> {
    let value = |pattern: &[u8]| {
        let value = i64::from_be_bytes(*pattern.first_chunk()?);
        (i64::from_be_bytes(*pattern.last_chunk()?) == !value).then_some(value)
    };
    let values = BTreeSet::from_iter(bytes.chunks(2 * size_of::<i64>()).filter_map(value));
    let write = |value| Source::write(value, block(value).into());
    let zeros = Source::zeros(BLOCK_BYTES as usize);
    values.into_iter().map(write).chain([zeros]).collect()
}

async fn call(
    session: &InitiatorSession,
    operation: &Operation,
) -> Result<Completion, CommandError> {
    let (first_block, argument) = (operation.key.unwrap_or(0), &operation.argument);
    let first_block = first_block.unsigned_abs();
    let pair = (argument.pair()).and_then(|(from, to)| from.int().zip(to.int()));
    match (operation.function, argument.int(), pair) {
        ("read", ..) => {
            let read = Command::Read {
                first_block,
                block_count: 1,
                block_size_bytes: BLOCK_BYTES,
            };
            let bytes = session.perform(read).await?;
            return Ok(Completion::Ok(value(first_block, &bytes)));
        }
        ("write", Some(to), _) => {
            let write = Command::Write {
                first_block,
                block_count: 1,
                data: block(to).into(),
            };
            session.perform(write).await?;
        }
        ("cas", _, Some((from, to))) => {
            let (from, to) = (block(from), block(to));
            if !(session.compare_and_write(first_block, 1, &from, &to)).await? {
                return Ok(Completion::Fail("miscompare".to_owned()));
            }
        }
        (other, ..) => return Ok(Completion::Fail(format!("a register has no {other}"))),
    }
    Ok(Completion::Ok(argument.clone()))
}

pub(crate) struct RegisterClient(pub(crate) BlockClient);

impl Client for RegisterClient {
    fn perform<'a>(&'a mut self, operation: &'a Operation) -> BoxFuture<'a, Completion> {
        Box::pin(async move {
            let session = match self.0.session().await {
                Ok((_, session)) => session,
                Err(error) => return Completion::Fail(format!("no session: {error}")),
            };
            call(&session, operation).await.unwrap_or_else(|error| {
                self.0.note(operation, &error);
                match was_not_begun(&error) || operation.function == "read" {
                    true => Completion::Fail(error.to_string()),
                    false => Completion::Unknown(error.to_string()),
                }
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_reads_as_its_value_as_nil_or_as_torn() {
        for number in [0, 1, -1, i64::MAX] {
            assert_eq!(value(0, &block(number)), Value::Int(number));
        }
        assert_eq!(value(0, &[0; 512]), Value::Nil);
        let torn = [&block(1)[..256], &block(2)[256..]].concat();
        let corruption = Corruption::of(&value(2, &torn)).unwrap();
        assert_eq!(corruption.writes, [1, 2]);
        assert!(
            corruption
                .text
                .unwrap()
                .contains("from offset 1287 to 1535")
        );
    }
}
