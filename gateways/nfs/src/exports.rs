//! [`Admitted`]: what a share's exports allow one call.
//!
//! Invariant: a handle is no capability. Every call is checked against the present exports, before
//! its share is attached.

use hedgerow_env::HostSecurity;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_namespace::files::{Caller, FileError, Share, Squash};

use crate::rpc::{Peer, User};

/// The ports that only root can bind.
const PRIVILEGED_PORTS: std::ops::Range<u16> = 1..1024;

/// A call that an export covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Admitted {
    /// Its user, squashed.
    pub(crate) caller: Caller,
    pub(crate) is_read_only: bool,
}

/// As [`admit_over`], for NFSv3, MOUNT and NLM. Linux sends the last two in the clear whatever its
/// mount options, so an export that demands TLS admits none of the three.
pub(crate) fn admit(
    share: &Share,
    client: &Peer,
    user: Option<&User>,
) -> Result<Admitted, FileError> {
    admit_over(share, (client, &HostSecurity::Plaintext), user)
}

/// Fails with [`FileError::AccessDenied`] if no export admits `client` with this `security`.
pub(crate) fn admit_over(
    share: &Share,
    (client, security): (&Peer, &HostSecurity),
    user: Option<&User>,
) -> Result<Admitted, FileError> {
    let export = share.export_over(client.address, security);
    let export = export.ok_or(FileError::AccessDenied)?;
    let is_privileged = PRIVILEGED_PORTS.contains(&client.port);
    if export.is_secure && !is_privileged && !active(Mutant::UnprivilegedPortAdmitted) {
        client.refused_for_port.get_or_init(|| share.name.clone());
        return Err(FileError::AccessDenied);
    }
    if let Some((slot, account)) = &client.holdings {
        slot.prove();
        // Memory is taken before a call's share is known, so the last share stands for the next.
        account.set_limited(share.is_limited);
    }
    let (anonymous_uid, anonymous_gid) = (export.anonymous_uid, export.anonymous_gid);
    // To chown(2), -1 means "unchanged", so no file may have it as its owner.
    let squashed = |id, anonymous| match (id, export.squash) {
        (u32::MAX, _) | (0, Squash::Root) => anonymous,
        _ => id,
    };
    let group = |gid: &u32| squashed(*gid, anonymous_gid);
    let caller = match (user, export.squash) {
        (None, _) | (_, Squash::All) => Caller::new(anonymous_uid, anonymous_gid),
        (Some(user), _) => Caller {
            groups: user.groups.iter().map(group).collect(),
            ..Caller::new(squashed(user.uid, anonymous_uid), group(&user.gid))
        },
    };
    Ok(Admitted {
        caller,
        is_read_only: export.is_read_only,
    })
}
