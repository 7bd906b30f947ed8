//! The key of a row in memory. Its first bytes stand in the tree's node itself, as numbers: keys of a table begin
//! alike, and to fetch each from a place of its own is most of what a search costs.
//!
//! Invariant: keys sort as their bytes do.

const WORD_BYTES: usize = 8;
const WORDS: usize = 6;
/// So many bytes need no memory of their own; the last byte of the words says how many there are.
const HEAD_BYTES: usize = WORDS * WORD_BYTES - 1;

/// See the file's head.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RowKey {
    /// Big-endian and filled up with zeros. Of two that differ in the count alone, one begins with the other.
    head: [u64; WORDS],
    rest: Option<Box<[u8]>>,
}

impl RowKey {
    pub(crate) fn new(key: &[u8]) -> Self {
        let (head, rest) = key.split_at(key.len().min(HEAD_BYTES));
        let mut words = [[0; WORD_BYTES]; WORDS];
        let bytes = words.as_flattened_mut();
        bytes[..head.len()].copy_from_slice(head);
        bytes[HEAD_BYTES] = u8::try_from(head.len()).expect("a head is short");
        Self {
            head: words.map(u64::from_be_bytes),
            rest: (!rest.is_empty()).then(|| rest.into()),
        }
    }

    fn head_bytes(&self) -> usize {
        usize::from(self.head[WORDS - 1].to_be_bytes()[WORD_BYTES - 1])
    }

    pub(crate) fn len(&self) -> usize {
        self.head_bytes() + self.rest.as_deref().map_or(0, <[u8]>::len)
    }

    /// Returns how many bytes it has added.
    pub(super) fn append_to(&self, bytes: &mut Vec<u8>) -> usize {
        let words = self.head.map(u64::to_be_bytes);
        bytes.extend_from_slice(&words.as_flattened()[..self.head_bytes()]);
        bytes.extend_from_slice(self.rest.as_deref().unwrap_or_default());
        self.len()
    }

    pub(crate) fn to_vec(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.len());
        self.append_to(&mut bytes);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_as_their_bytes_and_give_them_back() {
        let mut keys = vec![Vec::new()];
        for length in 0..HEAD_BYTES + 3 {
            for (filling, last) in [(0, 0), (0, 1), (0, 255), (255, 0), (255, 255)] {
                keys.push([vec![filling; length], vec![last]].concat());
            }
        }
        for one in &keys {
            assert_eq!(RowKey::new(one).to_vec(), *one);
            for other in &keys {
                let order = RowKey::new(one).cmp(&RowKey::new(other));
                assert_eq!(order, one.cmp(other), "{one:?} and {other:?}");
            }
        }
    }
}
