//! Every block is a linearizable register, and what was acknowledged is durable: the final reads are
//! part of the history, so a lost write is a read that no order explains.

use hedgerow_jepsen::check::{BlockHistory, Verdict, Witness};

use super::anomaly::{Access, Anomaly};
use crate::failure::Failure;

pub(crate) const ORACLE: &str = "linearizability";

/// Judges the history of all clients.
///
/// # Errors
/// No order of the operations explains every answer, or the checker gave up.
pub fn check(history: &BlockHistory) -> Result<(), Failure> {
    match history.check() {
        Verdict::Valid => Ok(()),
        Verdict::Invalid(witness) => Err(Failure::correctness(ORACLE, text(history, &witness))),
        Verdict::Unknown(reason) => {
            let text = format!("the linearizability checker gave up on {reason}");
            Err(Failure::correctness("linearizability-unknown", text))
        }
    }
}

/// One sentence, then a line for each operation that it rests on.
fn text(history: &BlockHistory, witness: &Witness) -> String {
    let Some(anomaly) = Anomaly::of(history, witness) else {
        let part = witness.part.as_deref().unwrap_or_default();
        return format!("{part}: {}", witness.explanation);
    };
    let spoken = [anomaly.source, anomaly.expected].map(|one| one.map(|one| one.record.id));
    let named = (history.records())
        .filter(|one| witness.operations.contains(&one.id.0) || spoken.contains(&Some(one.id)));
    let accesses = named.filter_map(|record| Access::of(record, anomaly.block));
    let lines = accesses.map(|access| format!("\n  {}", access.line()));
    anomaly.sentence() + &lines.collect::<String>()
}

#[cfg(test)]
mod tests {
    use hedgerow_jepsen::check::{BlockOp, Outcome};

    use super::*;
    use crate::plan::contents::GARBAGE;

    /// When an operation on block 3390 begins, in milliseconds. It ends 1 ms later.
    type Timed = (u64, BlockOp, Outcome);
    const BLOCK: u64 = 3390;

    fn write(at_ms: u64, tag: u64, outcome: Outcome) -> Timed {
        let (first_block, count) = (BLOCK, 1);
        let op = match tag {
            0 => BlockOp::Zero { first_block, count },
            _ => BlockOp::Write {
                first_block,
                count,
                tag,
            },
        };
        (at_ms, op, outcome)
    }

    fn written(at_ms: u64, tag: u64) -> Timed {
        write(at_ms, tag, Outcome::Ok(None))
    }

    /// It has the block before as well.
    fn read(at_ms: u64, tag: u64) -> Timed {
        let (first_block, count) = (BLOCK - 1, 2);
        let op = BlockOp::Read { first_block, count };
        (at_ms, op, Outcome::Ok(Some(vec![0, tag])))
    }

    fn failure(operations: Vec<Timed>) -> String {
        let mut history = BlockHistory::new();
        for (process, (at_ms, op, outcome)) in (0..).zip(operations) {
            let id = history.begin(process, at_ms * 1_000_000, op);
            let ended = history.finish(id, (at_ms + 1) * 1_000_000, outcome);
            ended.unwrap();
        }
        check(&history).unwrap_err().text
    }

    #[test]
    fn a_lost_write_is_one_sentence_and_its_operations() {
        let text = failure(vec![written(61_100, 7), read(70_600, 0)]);
        let expected = [
            "block 3390 read zeros at 70.6 s, though a write was acknowledged at 61.1 s",
            "  operation 0, a write (tag 7), began at 61.100000 s and was acknowledged at 61.101000 s",
            "  operation 1, a read (zeros), began at 70.600000 s and returned at 70.601000 s",
        ];
        assert_eq!(Vec::from_iter(text.lines()), expected);
    }

    #[test]
    fn each_kind_of_wrong_read_has_its_sentence() {
        let check = |operations, expected: &str| {
            let expected = format!("block 3390 read {expected}");
            assert_eq!(failure(operations).lines().next(), Some(&*expected));
        };
        check(
            vec![
                written(1_000, 0),
                written(2_000, 7),
                written(3_000, 8),
                read(4_000, 0),
            ],
            "zeros at 4.0 s, though a write was acknowledged at 3.0 s",
        );
        check(
            vec![written(1_000, 7), written(2_000, 0), read(2_010, 7)],
            "the data of an older write at 2.011 s, though a zeroing was acknowledged at 2.001 s",
        );
        check(
            vec![read(1_000, GARBAGE)],
            "garbage at 1.0 s: no client wrote these bytes to it",
        );
        check(
            vec![write(1_000, 7, Outcome::Fail), read(2_000, 7)],
            "the data of a failed write at 2.0 s, though its client was told at 1.0 s that it had \
             no effect",
        );
        check(
            vec![
                write(1_000, 7, Outcome::Info),
                read(2_000, 7),
                read(3_000, 0),
            ],
            "zeros at 3.0 s, though a read had returned newer data at 2.0 s",
        );
        check(
            vec![read(1_000, 7), written(2_000, 7)],
            "the data of another write at 1.0 s, which no order of its reads and writes allows",
        );
    }
}
