//! Pipes, OVAs and VMDK descriptors, on real files. The process tests cover what needs a program.

#![expect(clippy::disallowed_methods, reason = "it reads real files")]

use std::io::Write as _;

use super::*;

const SIZE_BYTES_MAX: u64 = 8192;
/// The header of a qcow2 that has a backing file.
const OVERLAY: &[u8] = b"QFI\xfb\0\0\0\x03\0\0\0\0\0\0\x02\0";

/// A test's directory.
struct Folder {
    path: PathBuf,
    decoder: Decoder,
}

impl Folder {
    /// Each test has its own `number`.
    fn new(number: u64) -> Self {
        let nonce = (u64::from(std::process::id()) << 8) + number;
        let path = std::env::temp_dir().join(format!("hedgerow-decoder-{nonce}"));
        std::fs::create_dir_all(path.join("vm")).unwrap();
        let limits = ImageLimits {
            size_bytes: SIZE_BYTES_MAX,
            room_bytes: None,
        };
        let decoder = Decoder::new(nonce, limits);
        Self { path, decoder }
    }

    fn write(&self, name: &str, bytes: &[u8]) -> PathBuf {
        std::fs::write(self.path.join(name), bytes).unwrap();
        self.path.join(name)
    }

    fn read(&self, argument: &Path, is_raw: bool) -> anyhow::Result<Vec<u8>> {
        let (file, _) = self.decoder.open(argument, is_raw)?;
        Ok(std::fs::read(path_of(&file))?)
    }

    fn file(&self, image: &[u8]) -> anyhow::Result<Vec<u8>> {
        self.read(&self.write("vm/image", image), false)
    }

    fn pipe(&self, image: &[u8], is_raw: bool) -> anyhow::Result<Vec<u8>> {
        let (reader, mut writer) = io::pipe()?;
        writer.write_all(image)?;
        drop(writer);
        let path = format!("/proc/self/fd/{}", reader.as_raw_fd());
        self.read(Path::new(&path), is_raw)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.path));
    }
}

#[track_caller]
fn refused(result: anyhow::Result<Vec<u8>>, cause: &str) {
    let refusal = format!("{:#}", result.expect_err(cause));
    assert!(refusal.contains(cause), "{refusal}");
}

fn descriptor(lines: &str) -> Vec<u8> {
    format!("# Disk DescriptorFile\r\nversion=1\r\n\r\n{lines}\r\nddb.a = \"b\"\n\0\0").into()
}

/// An archive whose members all hold `data`. A member called `link.vmdk` is a symbolic link.
fn archive(names: &[&str], data: &[u8]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for name in names {
        let mut header = tar::Header::new_ustar();
        header.set_size(data.len() as u64);
        if *name == "link.vmdk" {
            header.set_entry_type(tar::EntryType::Symlink);
        }
        builder.append_data(&mut header, name, data).unwrap();
    }
    builder.into_inner().unwrap()
}

#[test]
fn a_pipe_is_decoded_like_a_file_up_to_the_size_limit() {
    let folder = Folder::new(0);
    assert_eq!(folder.pipe(&[0; 700], false).unwrap(), [0; 700]);
    assert_eq!(folder.pipe(OVERLAY, true).unwrap(), OVERLAY);
    refused(folder.pipe(OVERLAY, false), "names another file");
    refused(folder.pipe(&[1; 8193], true), "--max-size");
    refused(folder.read(&folder.path, false), "a directory");
    let url = format!("file://{}", folder.write("a", b"data").display());
    refused(folder.read(Path::new(&url), false), "only http and https");
}

#[test]
fn an_ova_must_hold_exactly_one_whole_disk() {
    let folder = Folder::new(1);
    let ova = archive(&["a.img.ovf", "a.img", "._a.img", "a.mf", "b.iso"], b"data");
    assert_eq!(folder.file(&ova).unwrap(), b"data");
    assert_eq!(folder.pipe(&ova, false).unwrap(), b"data");
    refused(folder.file(&ova[..3 * 512 + 2]), "cut short");
    let import = |names: &[&str], data: &[u8]| folder.file(&archive(names, data));
    let both = r#"2 disks: "a.vmdk", "b.vmdk.gz""#;
    refused(import(&["a.ovf", "a.vmdk", "b.vmdk.gz"], b""), both);
    refused(import(&["a.ovf", "a.vmdk.000000000"], b""), "chunks");
    refused(import(&["a.ovf"], b""), "no file in the OVA");
    refused(import(&["a.vmdk"], b""), "it is an archive");
    refused(import(&["a.ovf"; 600], b""), "too many files");
    refused(import(&["a.ovf", "link.vmdk"], b""), "a plain file");
    refused(import(&["a.ovf", "a.qcow2"], OVERLAY), "names another file");
}

#[test]
fn flat_extents_are_joined_as_raw_data() {
    let folder = Folder::new(2);
    let first = [OVERLAY, &[1; 496]].concat();
    folder.write("vm/a =1.vmdk", &first);
    folder.write("vm/b.vmdk", &[[2; 512], [3; 512], [4; 512]].concat());
    let import = |lines: &str| folder.file(&descriptor(lines));
    assert_eq!(import("RW 1 VMFS \"a =1.vmdk\"").unwrap(), first);
    assert_eq!(import("RW 1 FLAT \"b.vmdk\" 0").unwrap(), [2; 512]);
    let joined = import("RW 1 FLAT \"a =1.vmdk\" 0\nRDONLY 1 FLAT \"b.vmdk\" 1");
    assert_eq!(joined.unwrap(), [first, vec![3; 512]].concat());
    for (lines, cause) in [
        ("RW 3 FLAT \"b.vmdk\" 1", "1536 of 2048 bytes"),
        ("RW 17 FLAT \"b.vmdk\" 0", "--max-size"),
        ("RW 1 FLAT \"c.vmdk\" 0", "cannot open its extent"),
        ("RW 1 SPARSE \"b.vmdk\"", "not a flat extent"),
        ("parentFileNameHint=\"b.vmdk\"", "as its parent"),
        ("", "no extent"),
    ] {
        refused(import(lines), cause);
    }
}

#[test]
fn a_descriptor_reaches_no_other_file() {
    let folder = Folder::new(3);
    let outside = folder.write("other.vmdk", &[1; 512]);
    folder.write("vm/notes", &[1; 512]);
    folder.write("vm/flat.vmdk", &[1; 512]);
    std::os::unix::fs::symlink(&outside, folder.path.join("vm/link.vmdk")).unwrap();
    std::fs::create_dir(folder.path.join("vm/folder.vmdk")).unwrap();
    let naming = |name: &str| descriptor(&format!("RW 1 FLAT \"{name}\" 0"));
    let absolute = outside.to_str().unwrap();
    for name in [
        absolute,
        "../other.vmdk",
        "link.vmdk",
        "folder.vmdk",
        "notes",
    ] {
        refused(folder.file(&naming(name)), "not a plain .vmdk file");
    }
    let good = naming("flat.vmdk");
    folder.file(&good).unwrap();
    refused(folder.pipe(&good, false), LONE_DESCRIPTOR);
    let ova = archive(&["a.ovf", "a.vmdk"], &good);
    refused(folder.file(&ova), LONE_DESCRIPTOR);
}

#[test]
fn an_edited_descriptor_is_not_taken_for_a_raw_image() {
    let folder = Folder::new(4);
    folder.write("vm/a.vmdk", &[7; 512]);
    let text = "\u{feff}\r\nversion=1\r\ncreateType=\"vmfs\"\r\nRW 1 VMFS \"a.vmdk\"\r\n\0\0\r";
    let wide = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    for saved in [text.as_bytes(), &text.as_bytes()[3..], &wide] {
        assert_eq!(folder.file(saved).unwrap(), [7; 512]);
    }
}
