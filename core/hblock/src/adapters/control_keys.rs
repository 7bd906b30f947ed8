//! The keys of HBlock's control records, as the journal stores them. Layout: docs/format/hblock-records.md.

use bytes::Bytes;
use hedgerow_env::{ContainerId, ContainerIndex, FamilyId, GroupId, VirtualDiskId};

use crate::ports::ControlKey;

/// Journal kind of a container's record.
const KIND_CONTAINER: u8 = 1;
/// Journal kind of a feed's record.
const KIND_FEED: u8 = 2;
/// Journal kind of the record of damaged log blobs.
const KIND_DAMAGED_LOGS: u8 = 3;
/// Journal kind of a page of findings.
const KIND_FINDINGS: u8 = 4;

/// Journal kind and header of a record: the key, in fixed widths.
pub(super) fn encode_key(key: ControlKey) -> (u8, Bytes) {
    let mut bytes = Vec::with_capacity(20);
    match key {
        ControlKey::Container(container) => {
            bytes.extend_from_slice(&container.family.0.to_le_bytes());
            bytes.extend_from_slice(&container.disk.0.to_le_bytes());
            bytes.extend_from_slice(&container.index.0.to_le_bytes());
            (KIND_CONTAINER, Bytes::from(bytes))
        }
        ControlKey::Feed(group) => {
            bytes.extend_from_slice(&group.0.to_le_bytes());
            (KIND_FEED, Bytes::from(bytes))
        }
        ControlKey::DamagedLogs => (KIND_DAMAGED_LOGS, Bytes::new()),
        ControlKey::Findings(page) => (KIND_FINDINGS, Bytes::from(vec![page])),
    }
}

pub(super) fn decode_key(kind: u8, header: &[u8]) -> Option<ControlKey> {
    match kind {
        KIND_CONTAINER => {
            let (family, rest) = header.split_first_chunk::<8>()?;
            let (disk, rest) = rest.split_first_chunk::<8>()?;
            let index = <[u8; 4]>::try_from(rest).ok()?;
            Some(ControlKey::Container(ContainerId {
                family: FamilyId(u64::from_le_bytes(*family)),
                disk: VirtualDiskId(u64::from_le_bytes(*disk)),
                index: ContainerIndex(u32::from_le_bytes(index)),
            }))
        }
        KIND_FEED => {
            let group = <[u8; 4]>::try_from(header).ok()?;
            Some(ControlKey::Feed(GroupId(u32::from_le_bytes(group))))
        }
        KIND_DAMAGED_LOGS => Some(ControlKey::DamagedLogs),
        KIND_FINDINGS => {
            let [page] = <[u8; 1]>::try_from(header).ok()?;
            Some(ControlKey::Findings(page))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_control_records_have_fixed_bytes() {
        let container = ControlKey::Container(ContainerId {
            family: FamilyId(0x0102),
            disk: VirtualDiskId(0x0304),
            index: ContainerIndex(0x0506),
        });
        let feed = ControlKey::Feed(GroupId(7));
        let golden = [
            (
                container,
                1,
                &[2, 1, 0, 0, 0, 0, 0, 0, 4, 3, 0, 0, 0, 0, 0, 0, 6, 5, 0, 0][..],
            ),
            (feed, 2, &[7, 0, 0, 0][..]),
            (ControlKey::DamagedLogs, 3, &[][..]),
            (ControlKey::Findings(9), 4, &[9][..]),
        ];
        for (key, kind, bytes) in golden {
            assert_eq!(encode_key(key), (kind, Bytes::from_static(bytes)));
            assert_eq!(decode_key(kind, bytes), Some(key));
        }
        assert_eq!(decode_key(1, &[0; 19]), None, "too short");
        assert_eq!(decode_key(1, &[0; 21]), None, "too long");
        assert_eq!(decode_key(9, &[0; 4]), None, "of a newer build");
    }
}
