//! Every block is a linearizable register, and what was acknowledged is durable: the final reads are
//! part of the history, so a lost write is a read that no order explains.

use hedgerow_jepsen::check::{BlockHistory, OpId, Verdict};

use crate::scenario::Failure;

/// Judges the history of all clients.
///
/// # Errors
/// No order of the operations explains every answer, or the checker gave up.
pub fn check(history: &BlockHistory) -> Result<(), Failure> {
    match history.check() {
        Verdict::Valid => Ok(()),
        Verdict::Invalid(witness) => {
            let mut text = format!(
                "{} {}",
                witness.part.clone().unwrap_or_default(),
                witness.explanation
            );
            for operation in &witness.operations {
                if let Some(line) = history.describe(OpId(*operation)) {
                    text.push_str("\n  ");
                    text.push_str(&collapsed(&line));
                }
            }
            Err(Failure::correctness("linearizability", text))
        }
        Verdict::Unknown(reason) => Err(Failure::correctness("linearizability-unknown", reason)),
    }
}

/// Writes a run of equal tags as `TAG x COUNT`: a large read has thousands.
fn collapsed(line: &str) -> String {
    let Some((head, tags, tail)) = line.split_once('[').and_then(|(head, rest)| {
        let (tags, tail) = rest.split_once(']')?;
        Some((head, tags, tail))
    }) else {
        return line.to_owned();
    };
    let tags: Vec<&str> = tags.split(", ").collect();
    let runs = tags.chunk_by(PartialEq::eq).map(|run| match run.len() {
        ..=2 => run.join(", "),
        count => format!("{} x {count}", run[0]),
    });
    format!("{head}[{}]{tail}", runs.collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_of_equal_tags_are_counted() {
        let line = "5: Ok(Some([7, 7, 7, 0, 9, 9]))";
        assert_eq!(collapsed(line), "5: Ok(Some([7 x 3, 0, 9, 9]))");
        assert_eq!(collapsed("5: Info"), "5: Info");
    }
}
