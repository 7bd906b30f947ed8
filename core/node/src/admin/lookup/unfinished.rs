//! Keeps an unfinished import or restore, which reads zeros for what it lacks, from being used.
//!
//! Invariant: a disk can lose the mark but never gain it, so a check holds for the rest of a request.
//! Does not: refuse hosts (the proxy's `volumes` do), or clients of shares and buckets (their holders do).

use hedgerow_protocol::{
    DiskRecord, INCOMPLETE_PREFIX, RefusalKind, SnapshotRecord, TAG_INCOMPLETE, is_unfinished,
    unfinished_advice,
};

use crate::control::AdminError;

/// Refuses an unfinished `disk`, and a `snapshot` that an earlier release took of it meanwhile.
pub(in crate::admin) fn refuse_unfinished(
    disk: &DiskRecord,
    snapshot: Option<&SnapshotRecord>,
) -> Result<(), AdminError> {
    if is_unfinished(&disk.description) {
        let text = unfinished_advice(&disk.name);
        return Err(AdminError::Refused(RefusalKind::IN_USE, text));
    }
    match snapshot.filter(|it| it.extensions.get(TAG_INCOMPLETE).is_some()) {
        Some(early) => Err(AdminError::invalid(format!(
            "{}@{} was taken during an import or a restore, and may lack data: delete it",
            disk.name, early.name
        ))),
        None => Ok(()),
    }
}

/// Refuses a `description` that would mark a finished `disk`, and so cut its hosts off.
pub(in crate::admin) fn refuse_new_mark(
    disk: &DiskRecord,
    description: Option<&str>,
) -> Result<(), AdminError> {
    if description.is_some_and(is_unfinished) && !is_unfinished(&disk.description) {
        return Err(AdminError::invalid(format!(
            "a description that begins with {INCOMPLETE_PREFIX} marks an unfinished import, which \
             no host may use: choose another for {}",
            disk.name
        )));
    }
    Ok(())
}
