//! The Asymmetric Namespace Access (ANA) log page, as a host reads it. Pure.

use bytes::Buf as _;

pub(super) const OPTIMIZED: u8 = 1;
pub(super) const NON_OPTIMIZED: u8 = 2;

const HEADER_BYTES: usize = 16;
const GROUP_BYTES: usize = 32;
const NSID_BYTES: usize = 4;

/// The length of a log with that many groups and namespaces.
pub(super) fn log_bytes(groups: u32, namespaces: u32) -> usize {
    HEADER_BYTES + GROUP_BYTES * groups as usize + NSID_BYTES * namespaces as usize
}

/// The state of the group that lists `namespace`. The log may be cut short.
pub(super) fn state(log: &[u8], namespace: u32) -> Option<u8> {
    let (header, mut rest) = log.split_at_checked(HEADER_BYTES)?;
    for _ in 0..(&header[8..]).get_u16_le() {
        let (group, after) = rest.split_at_checked(GROUP_BYTES)?;
        let list_bytes = (&group[4..]).get_u32_le() as usize * NSID_BYTES;
        let (list, after) = after.split_at(list_bytes.min(after.len()));
        if (list.chunks(NSID_BYTES)).any(|id| id == namespace.to_le_bytes()) {
            return Some(group[16] & 0xf);
        }
        rest = after;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_has_the_state_of_the_group_that_lists_it() {
        let mut log = vec![0; HEADER_BYTES];
        log[8] = 3;
        for (state, namespaces) in [(3, &[1_u32, 4][..]), (1, &[]), (2, &[7])] {
            let mut group = [0; GROUP_BYTES];
            (group[4], group[16]) = (namespaces.len().try_into().unwrap(), state);
            log.extend(group);
            log.extend(namespaces.iter().flat_map(|id| id.to_le_bytes()));
        }
        assert_eq!(log.len(), log_bytes(3, 3));
        let states = [4, 7, 2].map(|namespace| state(&log, namespace));
        assert_eq!(states, [Some(3), Some(NON_OPTIMIZED), None]);
        assert!((0..log.len()).all(|end| state(&log[..end], 7).is_none()));
    }
}
