//! Findings on the disks and shares that admit more than a new one would.

use hedgerow_admin::{DiskDetails, Export, Squash};
use hedgerow_protocol::InspectionFinding as Finding;

use super::cluster::first_of;
use super::warning;

/// Of the names in one finding. Each needs a decision of its own, so there are many.
const NAMES_MAX: usize = 200;

/// What applies to a disk, what the finding says of such disks, and the cure.
type Rule = (fn(&DiskDetails) -> bool, &'static str, &'static str);

const RULES: [Rule; 4] = [
    (
        |it| it.is_open_to_all(false) && !it.is_open_to_all(true),
        "every host that reaches a gateway may read",
        "name the hosts with `hedgerow disk set NAME --allow-ip RANGE`",
    ),
    (
        |it| it.is_open_to_all(true),
        "every host that reaches a gateway may write",
        "name the hosts with `hedgerow disk set NAME --allow-ip RANGE`, or --export for a share",
    ),
    (
        |it| {
            let trusts_root = |one: &Export| one.clients == "*" && one.squash == Squash::None;
            it.access.exports.iter().any(trusts_root)
        },
        "the export `*` does not squash root on",
        "replace it with `hedgerow disk set NAME --export RANGE`, and give `no-root-squash` only \
         to the hosts that need it",
    ),
    (
        |it| it.access.exports.iter().any(Export::trusts_any_account),
        "an `insecure` export lets every account of a host act as any user of",
        "if the hosts mount as root, add `secure` to each export of `hedgerow share exports NAME`",
    ),
];

pub(super) fn of_disks(disks: &[DiskDetails]) -> impl Iterator<Item = Finding> {
    RULES.into_iter().filter_map(|(applies, message, cure)| {
        let names = Vec::from_iter(
            disks
                .iter()
                .filter(|it| applies(it))
                .map(|it| &*it.disk.name),
        );
        let message = format!("{message} {}", first_of(&names, NAMES_MAX));
        (!names.is_empty()).then(|| warning("exports", message, cure))
    })
}
