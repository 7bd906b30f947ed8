//! Tells from its first bytes what kind of file an image is. Pure.
//!
//! Invariant: an image that names another file is never [`Format::Virtual`], so `qemu-img` cannot
//! open that file.

/// Holds every signature, and a VMDK's embedded descriptor: 20 sectors after the first.
pub(super) const HEAD_BYTES: usize = 21 * 512;

/// How a file becomes a raw image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Raw,
    /// By this program, with `-dc`.
    Compressed(&'static str),
    /// By `qemu-img`, with this driver.
    Virtual(&'static str),
    /// By unpacking its disk, if it is an OVA.
    Tar,
    /// By joining the extents that this VMDK descriptor lists.
    Descriptor,
    /// Not at all; why.
    Refused(&'static str),
}

pub(super) const UNPACK: &str = "it is an archive: unpack it, and import the image in it";
const ARCHIVE: Format = Format::Refused(UNPACK);
const NAMES_FILE: Format = Format::Refused(
    "it names another file, such as a backing file or an extent, which is never followed. If you \
     trust it, convert it with `qemu-img convert -O raw`",
);

const WEB_PAGE: Format = Format::Refused(
    "it is an HTML or XML page, such as a failed download leaves: download it again",
);

const VHD: Format = Format::Refused(
    "it is a VHD image, whose size programs disagree on. Convert it with `qemu-img convert -O raw`, \
     and check the size",
);

/// The offset and the bytes of each signature.
const SIGNATURES: [(usize, &[u8], Format); 18] = [
    (0, b"QFI\xfb", Format::Virtual("qcow2")),
    (0, b"KDMV", Format::Virtual("vmdk")),
    (0, b"vhdxfile", Format::Virtual("vhdx")),
    (0, b"conectix", VHD),
    (64, b"\x7f\x10\xda\xbe", Format::Virtual("vdi")),
    (0, b"QED\0", Format::Virtual("qed")),
    (0, b"\x1f\x8b\x08", Format::Compressed("gzip")),
    (0, b"\xfd7zXZ\0", Format::Compressed("xz")),
    (0, b"\x28\xb5\x2f\xfd", Format::Compressed("zstd")),
    // A skippable frame (RFC 8878 3.1.2), with which pzstd begins.
    (0, b"\x50\x2a\x4d\x18", Format::Compressed("zstd")),
    // The default properties of `lzma`, with a dictionary of 8 MiB.
    (0, b"\x5d\0\0\x80\0", Format::Compressed("xz")),
    (4, b"1AY&SY", Format::Compressed("bzip2")),
    (0, b"\x04\x22\x4d\x18", Format::Compressed("lz4")),
    (257, b"ustar\0", Format::Tar),
    (257, b"ustar  \0", Format::Tar),
    (0, b"PK\x03\x04", ARCHIVE),
    (0, b"7z\xbc\xaf\x27\x1c", ARCHIVE),
    (0, b"Rar!\x1a\x07", ARCHIVE),
];

impl Format {
    /// Of the file that begins with `head`.
    pub(super) fn of(head: &[u8]) -> Self {
        let mut signatures = SIGNATURES.iter();
        let found =
            signatures.find(|(at, magic, _)| head.get(*at..at + magic.len()) == Some(magic));
        match found.map_or(Self::Raw, |(_, _, format)| *format) {
            Self::Virtual(driver) if names_another_file(driver, head) => NAMES_FILE,
            Self::Raw if is_web_page(head) => WEB_PAGE,
            Self::Raw if is_descriptor(head) => Self::Descriptor,
            format => format,
        }
    }
}

/// People edit descriptors, so the encoding varies, and the opening comment may be gone.
fn is_descriptor(head: &[u8]) -> bool {
    let text = hedgerow_env::text::decode_lossy(head);
    let text = text.split('\0').next().unwrap_or_default().trim_start();
    let has = |key| text.lines().any(|line| line.trim_start().starts_with(key));
    text.starts_with("# Disk DescriptorFile") || has("version") && has("createType")
}

fn is_web_page(head: &[u8]) -> bool {
    let text = head
        .strip_prefix(b"\xef\xbb\xbf")
        .unwrap_or(head)
        .trim_ascii_start();
    let begins = |tag: &[u8]| {
        text.get(..tag.len())
            .is_some_and(|it| it.eq_ignore_ascii_case(tag))
    };
    begins(b"<!doctype html") || begins(b"<html") || begins(b"<?xml")
}

/// `qemu-img` itself refuses a VHDX or VDI that has a parent.
fn names_another_file(driver: &str, head: &[u8]) -> bool {
    let byte = |at: usize| head.get(at).copied().unwrap_or(0);
    let is_zero = |at: usize, length: usize| (at..at + length).all(|at| byte(at) == 0);
    match driver {
        // A backing file; from version 3 on, the feature bit of an external data file.
        "qcow2" => !is_zero(8, 8) || (byte(7) >= 3 && byte(79) & 4 != 0),
        // Without a capacity, its descriptor lists the files that hold the data.
        "vmdk" => {
            let key = b"parentFileNameHint";
            is_zero(12, 8) || head.windows(key.len()).any(|text| text == key)
        }
        // The disk type "differencing".
        "qed" => byte(16) & 1 != 0,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_of_a_failed_download_is_no_raw_image() {
        for page in [
            "\u{feff}\r\n<!DOCTYPE HTML>",
            "<html lang=en>",
            "<?xml version=\"1.0\"?><Error>",
        ] {
            assert_eq!(Format::of(page.as_bytes()), WEB_PAGE);
        }
    }

    fn head(parts: &[(usize, &[u8])]) -> Format {
        let mut head = vec![0; HEAD_BYTES];
        for (at, bytes) in parts {
            head[*at..at + bytes.len()].copy_from_slice(bytes);
        }
        Format::of(&head)
    }

    #[test]
    fn an_image_is_converted_only_if_it_stands_alone() {
        let qcow2: (usize, &[u8]) = (0, b"QFI\xfb\0\0\0\x03");
        let vmdk: [(usize, &[u8]); 2] = [(0, b"KDMV"), (13, b"\x08")];
        assert_eq!(head(&[qcow2]), Format::Virtual("qcow2"));
        assert_eq!(head(&vmdk), Format::Virtual("vmdk"));
        for dependent in [
            head(&[qcow2, (14, b"\x02")]),
            head(&[qcow2, (79, b"\x04")]),
            head(&vmdk[..1]),
            head(&[vmdk[0], vmdk[1], (700, b"parentFileNameHint=")]),
            head(&[(0, b"QED\0"), (16, b"\x01")]),
        ] {
            assert_eq!(dependent, NAMES_FILE);
        }
        assert_eq!(head(&[(257, b"ustar\0")]), Format::Tar);
        assert_eq!([Format::of(b"QF"), head(&[])], [Format::Raw; 2]);
    }
}
