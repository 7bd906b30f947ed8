//! No proxy loses a disk, or its session, while its lease stands: nobody may take it from him.

use crate::failure::Failure;
use crate::plan::DISK;
use crate::world::NodeIndex;

/// Judges what nodes have logged as errors.
///
/// # Errors
/// A node lost what it held by a lease that stood.
pub fn check(errors: &[(NodeIndex, String)]) -> Result<(), Failure> {
    // The other disks are deleted under load.
    let lost = format!("{DISK} lost while its lease stood");
    let is_lost = |(_, text): &&(NodeIndex, String)| {
        text.contains("the lease was ended while it stood") || text.contains(&lost)
    };
    match errors.iter().find(is_lost) {
        Some((node, text)) => Err(Failure::correctness(
            "leases",
            format!("node {node} lost a disk while its lease was still valid: {text}"),
        )),
        None => Ok(()),
    }
}
