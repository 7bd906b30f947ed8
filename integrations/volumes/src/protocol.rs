//! [`Protocol`]: how hosts attach a block volume, and which volumes NVMe/TCP cannot serve.

use serde::{Deserialize, Serialize};

use crate::disk::{BLOCK_BYTES_MAX, Shape};
use crate::error::{Kind, Result};
use crate::names;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Protocol {
    #[default]
    Iscsi,
    Nvme,
}

impl Protocol {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let mut all = [Self::Iscsi, Self::Nvme].into_iter();
        let unknown = || Kind::Invalid.because(format!("protocol={text:?}: use iscsi or nvme"));
        all.find(|one| one.name() == text).ok_or_else(unknown)
    }

    /// The value of the option, which is also the scheme of the disk's URLs.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Iscsi => "iscsi",
            Self::Nvme => "nvme",
        }
    }

    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde passes a reference"
    )]
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The name under which the host with the id `node` connects, and reserves a volume.
    pub(crate) fn initiator(self, node: &str) -> String {
        match self {
            Self::Iscsi => node.to_owned(),
            Self::Nvme => names::host_nqn(node),
        }
    }

    /// Refuses a volume that the nodes do not serve over this protocol.
    pub(crate) fn check(
        self,
        shape: Shape,
        block_bytes: Option<u64>,
        has_chap: bool,
    ) -> Result<()> {
        let volume = if self == Self::Iscsi {
            return Ok(());
        } else if shape.is_share {
            "a share (type=nfs, or a file system for several nodes)"
        } else if shape.is_clustered {
            "a clustered disk (clustered=true, or a raw volume for several writers)"
        } else if block_bytes > Some(BLOCK_BYTES_MAX) {
            "a disk with a block-size above 4096"
        } else if has_chap {
            "a disk with CHAP and without an NVMe secret"
        } else {
            return Ok(());
        };
        Err(Kind::Invalid.because(format!("protocol=nvme does not serve {volume}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nvme_refuses_shares_clustered_disks_large_blocks_and_chap() {
        let shape = |is_share, is_clustered| Shape {
            is_share,
            is_clustered,
            is_read_only: true,
        };
        let plain = shape(false, false);
        Protocol::Nvme.check(plain, Some(4096), false).unwrap();
        for (shape, block_bytes, has_chap, cause) in [
            (shape(true, false), None, false, "a share"),
            (shape(false, true), None, false, "clustered"),
            (plain, Some(65_536), false, "block-size"),
            (plain, None, true, "CHAP"),
        ] {
            Protocol::Iscsi.check(shape, block_bytes, has_chap).unwrap();
            let refusal = Protocol::Nvme.check(shape, block_bytes, has_chap);
            assert!(refusal.unwrap_err().message.contains(cause), "{cause}");
        }
    }
}
