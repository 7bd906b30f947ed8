//! The names of disks and initiators, derived from the platform's names.
//!
//! Invariant: different names give different results. A name that has to be changed gets a dot and
//! a hash, and one that is kept has no dot.

use sha2::{Digest as _, Sha256};

use crate::error::{Kind, Result};

/// What a free block volume is masked to. An empty list would open it to every host.
/// The nodes admit no initiator of this name.
pub(crate) const NOBODY: &str = "iqn.2026-11.io.hedgerow:nobody";
const HOST: &str = "iqn.2026-11.io.hedgerow.host:";
const HOST_NQN: &str = "nqn.2026-11.io.hedgerow.host:";

/// The longest file name, and twice what CSI requires.
const NAME_BYTES_MAX: usize = 255;
/// These two leave room for `.snapshot-` in a disk's name of 128 bytes.
const SLUG_BYTES_MAX: usize = 84;
const PREFIX_BYTES_MAX: usize = 32;
const DISK_BYTES_MAX: usize = 128;
const HASH_BYTES: usize = 10;

/// What the disks of one Docker or Kubernetes installation begin with.
#[derive(Debug, Clone)]
pub(crate) struct Prefix(String);

impl Prefix {
    /// It has no `-`, so that no prefix covers the disks of another.
    pub(crate) fn parse(text: &str) -> std::result::Result<Self, String> {
        let is_plain = text.bytes().all(|byte| is_kept(byte) && byte != b'-');
        if !is_plain || !(1..=PREFIX_BYTES_MAX).contains(&text.len()) {
            return Err(format!("use 1 to {PREFIX_BYTES_MAX} of a-z and 0-9"));
        }
        Ok(Self(text.to_owned()))
    }

    pub(crate) fn of_volumes(&self) -> String {
        format!("{}-", self.0)
    }

    pub(crate) fn of_snapshots(&self) -> String {
        format!("{}.snapshot-", self.0)
    }

    pub(crate) fn of_groups(&self) -> String {
        format!("{}.group-", self.0)
    }

    /// Of the snapshots in the group `id`. It has two dots, which no slug has.
    pub(crate) fn of_members(&self, id: &str) -> String {
        format!("{}group.{}.", self.of_snapshots(), hash(id))
    }
}

/// The disk of the volume or snapshot `name`.
pub(crate) fn disk(prefix: &str, name: &str) -> Result<String> {
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Err(Kind::Invalid.because(format!("a name has 1 to {NAME_BYTES_MAX} bytes")));
    }
    Ok(format!("{prefix}{}", slug(name)))
}

/// Whether a disk can have this name. Such a name is safe in a URL and as a file name.
pub(crate) fn is_disk(name: &str) -> bool {
    let is_plain = name.bytes().all(|byte| is_kept(byte) || byte == b'.');
    is_plain && name.len() <= DISK_BYTES_MAX && name.bytes().any(|byte| byte != b'.')
}

/// The initiator name that the drivers use on `host`. The machine's own is not used, because
/// machines that were cloned from one image often share it.
pub(crate) fn initiator(host: &str) -> String {
    format!("{HOST}{}", slug(host))
}

/// The host NQN of the host that has this [`initiator`] name.
pub(crate) fn host_nqn(initiator: &str) -> String {
    format!(
        "{HOST_NQN}{}",
        host_of(initiator).expect("the name is a host's")
    )
}

/// The NVMe host id that goes with a host NQN: a UUID of version 8 (RFC 9562 5.8) from its hash.
pub(crate) fn host_id(nqn: &str) -> [u8; 16] {
    let mut id = [0; 16];
    id.copy_from_slice(&Sha256::digest(nqn)[..16]);
    id[6] = id[6] & 0x0f | 0x80;
    id[8] = id[8] & 0x3f | 0x80;
    id
}

/// The host's part of a name that [`initiator`] or [`host_nqn`] made.
pub(crate) fn host_of(initiator: &str) -> Option<&str> {
    let host = initiator.strip_prefix(HOST);
    (host.or_else(|| initiator.strip_prefix(HOST_NQN))).filter(|host| is_disk(host))
}

/// Whether both names are of one host, over whichever protocol.
pub(crate) fn is_same_host(one: &str, other: &str) -> bool {
    one == other || host_of(one).is_some_and(|host| host_of(other) == Some(host))
}

pub(crate) fn hash(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..HASH_BYTES])
}

fn is_kept(byte: u8) -> bool {
    matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-')
}

fn slug(name: &str) -> String {
    if name.len() <= SLUG_BYTES_MAX && name.bytes().all(is_kept) {
        return name.to_owned();
    }
    let lower = name.bytes().map(|byte| byte.to_ascii_lowercase());
    let plain = lower.map(|byte| char::from(if is_kept(byte) { byte } else { b'-' }));
    let readable: String = plain.take(SLUG_BYTES_MAX - 1 - 2 * HASH_BYTES).collect();
    format!("{readable}.{}", hash(name))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn similar_names_get_different_valid_disks() {
        let prefix = Prefix::parse(&"p".repeat(32)).unwrap().of_snapshots();
        let (long, longer, copy) = ("a".repeat(254), "a".repeat(255), slug("my_db"));
        let names = [
            "my-db", "my_db", "My-db", "my.db", "../ü", &long, &longer, &copy,
        ];
        let disks: BTreeSet<String> = names.map(|name| disk(&prefix, name).unwrap()).into();
        assert_eq!(disks.len(), names.len());
        assert!(disks.iter().all(|name| is_disk(name)), "{disks:?}");
        assert_eq!(disk("docker-", "my-db").unwrap(), "docker-my-db");
        assert!(disk("docker-", "").is_err() && disk("docker-", &"a".repeat(256)).is_err());
    }

    #[test]
    fn ids_cannot_leave_their_url() {
        for id in ["", ".", "..", "a/b", "a?force=true", "A"] {
            assert!(!is_disk(id), "{id}");
        }
        assert_eq!(host_of(&initiator("worker-1")), Some("worker-1"));
        assert_eq!(host_of(NOBODY), None);
    }

    #[test]
    fn a_host_has_one_nqn_and_one_id() {
        let [one, other] = ["worker-1", "Worker.1"].map(initiator);
        let [nqn, other_nqn] = [&one, &other].map(|name| host_nqn(name));
        assert_eq!(nqn, "nqn.2026-11.io.hedgerow.host:worker-1");
        assert!(is_same_host(&one, &nqn) && is_same_host(&other_nqn, &other));
        assert!(!is_same_host(&one, &other_nqn) && !is_same_host(NOBODY, "nqn.other"));
        // A newer driver must keep the id, since the kernel refuses a second one for the NQN.
        assert_eq!(
            u128::from_be_bytes(host_id(&nqn)),
            0x2ab4_5296_0f1f_8246_9676_4b94_dc12_5d2e
        );
        assert_ne!(host_id(&nqn), host_id(&other_nqn));
    }
}
