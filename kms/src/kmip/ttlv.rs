//! KMIP's encoding: tag, type, length and value (KMIP 1.4 9.1). Pure.
//!
//! Invariant: decoding borrows, looks at one level at a time and never panics, whatever a server sends.

use crate::Cleared;

/// A tag of three bytes (9.1.3.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tag(pub(super) u32);

/// Tag, type and length. Values are padded to a multiple of it too.
pub(super) const HEADER_BYTES: usize = 8;

// Item types (9.1.1.2).
const STRUCTURE: u8 = 1;
const INTEGER: u8 = 2;
const ENUMERATION: u8 = 5;
const TEXT_STRING: u8 = 7;
const BYTE_STRING: u8 = 8;

/// Items may hold keys, so each is cleared when it is dropped.
fn item(tag: Tag, kind: u8, parts: &[&[u8]]) -> Cleared {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let total = HEADER_BYTES + length.next_multiple_of(HEADER_BYTES);
    let mut bytes = Cleared::new(Vec::with_capacity(total));
    bytes.extend(&tag.0.to_be_bytes()[1..]);
    bytes.push(kind);
    bytes.extend(
        u32::try_from(length)
            .expect("a request is short")
            .to_be_bytes(),
    );
    for part in parts {
        bytes.extend_from_slice(part);
    }
    bytes.resize(total, 0);
    bytes
}

pub(super) fn structure(tag: Tag, items: &[Cleared]) -> Cleared {
    let parts: Vec<&[u8]> = items.iter().map(|item| &item[..]).collect();
    item(tag, STRUCTURE, &parts)
}

pub(super) fn integer(tag: Tag, value: i32) -> Cleared {
    item(tag, INTEGER, &[&value.to_be_bytes()])
}

pub(super) fn enumeration(tag: Tag, value: u32) -> Cleared {
    item(tag, ENUMERATION, &[&value.to_be_bytes()])
}

pub(super) fn text(tag: Tag, value: &str) -> Cleared {
    item(tag, TEXT_STRING, &[value.as_bytes()])
}

pub(super) fn bytes(tag: Tag, value: &[u8]) -> Cleared {
    item(tag, BYTE_STRING, &[value])
}

/// The tag, the type and the length of the value.
pub(super) fn header([a, b, c, kind, length @ ..]: [u8; HEADER_BYTES]) -> (Tag, u8, usize) {
    let tag = Tag(u32::from_be_bytes([0, a, b, c]));
    (tag, kind, u32::from_be_bytes(length) as usize)
}

/// The value of a structure. Each look-up gives the first item of its tag and type, and `None` if
/// there is none before the end or before a malformed item.
#[derive(Clone, Copy)]
pub(super) struct Items<'a>(pub(super) &'a [u8]);

impl<'a> Items<'a> {
    fn find(self, tag: Tag, kind: u8) -> Option<&'a [u8]> {
        let mut rest = self.0;
        loop {
            let (head, body) = rest.split_first_chunk::<HEADER_BYTES>()?;
            let (found_tag, found_kind, length) = header(*head);
            rest = body.get(length.checked_next_multiple_of(HEADER_BYTES)?..)?;
            if (found_tag, found_kind) == (tag, kind) {
                return body.get(..length);
            }
        }
    }

    pub(super) fn structure(self, tag: Tag) -> Option<Self> {
        self.find(tag, STRUCTURE).map(Self)
    }

    pub(super) fn enumeration(self, tag: Tag) -> Option<u32> {
        let value = self.find(tag, ENUMERATION)?;
        value.try_into().ok().map(u32::from_be_bytes)
    }

    pub(super) fn text(self, tag: Tag) -> Option<&'a str> {
        std::str::from_utf8(self.find(tag, TEXT_STRING)?).ok()
    }

    pub(super) fn bytes(self, tag: Tag) -> Option<&'a [u8]> {
        self.find(tag, BYTE_STRING)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TAG: Tag = Tag(0x42_0020);

    fn nested() -> Cleared {
        let items = [
            enumeration(Tag(0x42_0004), 254),
            integer(Tag(0x42_0005), 255),
        ];
        structure(TAG, &items)
    }

    #[test]
    fn items_are_encoded_as_in_the_examples_of_section_9_1_2() {
        let structure = "42002001 00000020 42000405 00000004 000000FE 00000000 \
                         42000502 00000004 000000FF 00000000";
        let hello = "42002007 0000000B 48656C6C 6F20576F 726C6400 00000000";
        for (item, expected) in [
            (integer(TAG, 8), "42002002 00000004 00000008 00000000"),
            (enumeration(TAG, 255), "42002005 00000004 000000FF 00000000"),
            (text(TAG, "Hello World"), hello),
            (
                bytes(TAG, &[1, 2, 3]),
                "42002008 00000003 01020300 00000000",
            ),
            (nested(), structure),
        ] {
            assert_eq!(hex::encode_upper(item), expected.replace(' ', ""));
        }
    }

    #[test]
    fn other_items_are_skipped_and_a_truncated_one_is_not_found() {
        let message = [&text(TAG, "odd")[..], &nested()].concat();
        let find = |bytes| Items(bytes).structure(TAG)?.enumeration(Tag(0x42_0004));
        assert_eq!(find(&message), Some(254));
        assert_eq!(Items(&message).text(TAG), Some("odd"));
        assert_eq!(Items(&message).bytes(TAG), None);
        for length in 0..message.len() {
            assert_eq!(find(&message[..length]), None);
        }
        assert_eq!(find(b"\x42\x00\x20\x01\xff\xff\xff\xff"), None);
    }
}
