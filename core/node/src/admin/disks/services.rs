//! Deduplication, encryption and caching in the settings of disks and classes.
//!
//! Invariant: no disk is left unencrypted after a request or a class asked for encryption. Such a
//! request is refused.

use hedgerow_protocol::{
    ClassRecord, DiskEdit, Encryption, Extensions, Policy, RefusalKind, ServicesEdit,
    TAG_SCSI_EDIT, TAG_SHARE_EDIT,
};

use crate::control::AdminError;

/// Refuses an edit with a critical field that this release does not know.
pub(in crate::admin) fn check_fields(extensions: &Extensions) -> Result<(), AdminError> {
    let checked = ServicesEdit::check(extensions);
    checked.map_err(|error| AdminError::Refused(RefusalKind::NEEDS_UPGRADE, error.to_string()))
}

/// As [`check_fields`], for the edit of a disk, which may speak of shares, SCSI options or logins.
pub(super) fn check_disk_fields(edit: &DiskEdit) -> Result<(), AdminError> {
    let mut others = edit.extensions.clone();
    others.remove(hedgerow_protocol::TAG_CLOSED);
    if edit.share().is_some() {
        others.remove(TAG_SHARE_EDIT);
        others.remove(hedgerow_protocol::TAG_SECURE_EXPORTS);
    }
    if edit.scsi().is_some() {
        others.remove(TAG_SCSI_EDIT);
    }
    if edit.logins().is_some() {
        others.remove(hedgerow_protocol::TAG_HOST_LOGINS_EDIT);
    }
    others.remove(hedgerow_protocol::TAG_DROP_ACCESS);
    check_fields(&others)
}

/// Refuses an edit of a disk that has `present`, or of its clone, that asks for another
/// deduplication or cipher. Of a class, only its cipher is binding.
pub(super) fn check_fixed(
    edit: &DiskEdit,
    class: Option<&ClassRecord>,
    present: &Policy,
) -> Result<(), AdminError> {
    if edit.scsi().is_some_and(|scsi| scsi.csv) {
        return Err(AdminError::invalid(
            "whether a disk is a Cluster Shared Volume is fixed when it is created, and its clones \
             inherit it: Windows can use any clustered disk with blocks of up to 4096 bytes",
        ));
    }
    let given = edit.services();
    let of_class = class.map(|class| class.policy.encryption);
    let cipher = given
        .encryption
        .or(of_class.filter(|cipher| *cipher != Encryption::None));
    let wanted = ServicesEdit {
        encryption: cipher,
        ..given
    };
    wanted.check_keeps(present).map_err(AdminError::invalid)
}

/// A class cannot turn the deduplication of an existing family on or off.
pub(super) fn class_warning(class: &ClassRecord, policy: &Policy) -> Option<String> {
    let (name, wanted) = (&class.name, class.policy.deduplication);
    let (does, stays) = match wanted {
        true => ("deduplicates", "off"),
        false => ("does not deduplicate", "on"),
    };
    (wanted != policy.deduplication).then(|| {
        format!(
            "class {name} {does}, but deduplication stays {stays} for this disk: it is fixed when \
             a disk is created"
        )
    })
}

/// The option fields after `edit` of a disk that has `present`. A class replaces those.
pub(super) fn options(
    edit: &DiskEdit,
    class: Option<&ClassRecord>,
    present: &Extensions,
) -> Extensions {
    let mut options = Extensions::default();
    options.copy_options(class.map_or(present, |class| &class.extensions));
    options.apply_options(&edit.extensions);
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEALED: Encryption = Encryption::XChaCha20Poly1305;

    fn policy(deduplication: bool, encryption: Encryption) -> Policy {
        Policy {
            deduplication,
            encryption,
            ..Policy::default()
        }
    }

    fn class(policy: Policy) -> ClassRecord {
        ClassRecord {
            policy,
            ..ClassRecord::default()
        }
    }

    #[test]
    fn a_class_that_encrypts_is_refused_to_a_plain_disk_and_others_only_warn() {
        let (none, plain) = (DiskEdit::default(), Policy::default());
        let sealed = class(policy(false, SEALED));
        assert!(check_fixed(&none, Some(&sealed), &plain).is_err());
        assert!(check_fixed(&none, Some(&sealed), &sealed.policy).is_ok());

        let shared = class(policy(true, Encryption::None));
        assert!(check_fixed(&none, Some(&shared), &sealed.policy).is_ok());
        assert!(
            class_warning(&shared, &plain)
                .unwrap()
                .contains("stays off")
        );
        assert_eq!(class_warning(&sealed, &plain), None);
    }
}
