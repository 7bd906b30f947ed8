//! Pipes, OVAs and VMDK descriptors, on real files. The process tests cover what needs a program.

#![expect(clippy::disallowed_methods, reason = "it reads real files")]

use std::io::Write as _;

use tempfile::TempDir;

use super::*;

const SIZE_BYTES_MAX: u64 = 8192;
/// The header of a qcow2 that has a backing file.
const OVERLAY: &[u8] = b"QFI\xfb\0\0\0\x03\0\0\0\0\0\0\x02\0";

/// A test's directory.
struct Folder {
    directory: TempDir,
    decoder: Decoder,
}

impl Folder {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(directory.path().join("vm")).unwrap();
        let limits = ImageLimits {
            size_bytes: SIZE_BYTES_MAX,
            room_bytes: None,
        };
        let decoder = Decoder::new(limits);
        Self { directory, decoder }
    }

    fn write(&self, name: &str, bytes: &[u8]) -> PathBuf {
        std::fs::write(self.directory.path().join(name), bytes).unwrap();
        self.directory.path().join(name)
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
    let folder = Folder::new();
    assert_eq!(folder.pipe(&[0; 700], false).unwrap(), [0; 700]);
    assert_eq!(folder.pipe(OVERLAY, true).unwrap(), OVERLAY);
    refused(folder.pipe(OVERLAY, false), "names another file");
    refused(folder.pipe(&[1; 8193], true), "--max-size");
    refused(folder.read(folder.directory.path(), false), "a directory");
    let url = format!("file://{}", folder.write("a", b"data").display());
    refused(folder.read(Path::new(&url), false), "only http and https");
}

#[test]
fn an_ova_must_hold_exactly_one_whole_disk() {
    let folder = Folder::new();
    let ova = archive(
        &["a.img.ovf", "a.img", "._a.img", "._a.mf", "b.iso"],
        b"data",
    );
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
    let folder = Folder::new();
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
    let folder = Folder::new();
    let outside = folder.write("other.vmdk", &[1; 512]);
    folder.write("vm/notes", &[1; 512]);
    folder.write("vm/flat.vmdk", &[1; 512]);
    std::os::unix::fs::symlink(&outside, folder.directory.path().join("vm/link.vmdk")).unwrap();
    std::fs::create_dir(folder.directory.path().join("vm/folder.vmdk")).unwrap();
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
    let folder = Folder::new();
    folder.write("vm/a.vmdk", &[7; 512]);
    let text = "\u{feff}\r\nversion=1\r\ncreateType=\"vmfs\"\r\nRW 1 VMFS \"a.vmdk\"\r\n\0\0\r";
    let wide = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    for saved in [text.as_bytes(), &text.as_bytes()[3..], &wide] {
        assert_eq!(folder.file(saved).unwrap(), [7; 512]);
    }
}

/// Of the bytes `data`.
const SHA1: &str = "a17c9aaa61e80a1bf71d0d850af4e5baa9800bbd";
const SHA256: &str = "3a6eb0790f39ac87c94f3856b2dd2c5d110e6811602261a9a923d3bb23adc8b7";

/// An OVA whose manifest comes last.
fn ova(descriptor: &[u8], disk: &[u8], manifest: &str) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    let manifest = manifest.as_bytes();
    for (name, data) in [
        ("a.ovf", descriptor),
        ("a (1).img", disk),
        ("a.mf", manifest),
    ] {
        let mut header = tar::Header::new_ustar();
        header.set_size(data.len() as u64);
        builder.append_data(&mut header, name, data).unwrap();
    }
    builder.into_inner().unwrap()
}

#[test]
fn an_ova_must_have_the_checksums_of_its_manifest() {
    let folder = Folder::new();
    let manifest = format!("SHA1(a.ovf)= {SHA1}\r\n\r\nSHA2-256 (a (1).img) = {SHA256}\r\n");
    let good = ova(b"data", b"data", &manifest);
    assert_eq!(folder.file(&good).unwrap(), b"data");
    let rotten = ova(b"data", b"dato", &manifest);
    refused(folder.file(&rotten), "img\" does not have the checksum");
    refused(folder.pipe(&rotten, false), "does not have the checksum");
    let edited = ova(b"edited", b"data", &manifest);
    refused(folder.file(&edited), "ovf\" does not have the checksum");
    for (manifest, cause) in [
        (format!("SHA1(a.ovf)= {SHA1}"), "has no checksum for"),
        (format!("SHA256(a (1).img)= {SHA1}"), "not a checksum"),
        (format!("BLAKE3(a (1).img)= {SHA256}"), "not a checksum"),
    ] {
        refused(folder.file(&ova(b"data", b"data", &manifest)), cause);
    }
}

#[test]
fn an_unpacked_image_must_have_the_checksum_of_a_manifest_beside_it() {
    let folder = Folder::new();
    let manifest = format!("SHA256(image)= {SHA256}\nSHA1(flat.vmdk)= {SHA1}\n");
    folder.write("vm/a.mf", manifest.as_bytes());
    assert_eq!(folder.file(b"data").unwrap(), b"data");
    refused(folder.file(b"dato"), "does not have the checksum");
    let unlisted = folder.write("vm/other", b"dato");
    assert_eq!(folder.read(&unlisted, false).unwrap(), b"dato");
    folder.write("vm/flat.vmdk", &[1; 512]);
    let joined = folder.write("vm/a.vmdk", &descriptor("RW 1 FLAT \"flat.vmdk\" 0"));
    refused(folder.read(&joined, false), "does not have the checksum");
}

#[test]
fn each_header_with_a_checksum_tells_a_changed_download() {
    let folder = Folder::new();
    let open = |name, data| File::open(folder.write(name, data)).unwrap();
    let (good, bad) = (open("good", b"data"), open("bad", b"dato"));
    let md5 = "jXd/OF09/siBXSD3SWAm3A==";
    for header in [
        format!("Content-MD5: {md5}"),
        format!("x-goog-hash: crc32c=AAAAAA==, md5={md5}"),
        format!("X-Checksum-Sha256: {SHA256}"),
        "x-amz-checksum-sha256: Om6weQ85rIfJTzhWst0sXREOaBFgImGpqSPTuyOtyLc=".into(),
        "x-amz-checksum-crc32: rfPzYw==".into(),
        "x-amz-checksum-crc32c: rth90Q==".into(),
        "x-amz-checksum-crc64nvme: 7a5hQ478J4A=".into(),
        "x-goog-hash: crc32c=rth90Q==".into(),
        "Digest: SHA=oXyaqmHoChv3HQ2FCvTluqmAC70=".into(),
        "Repr-Digest: sha-256=:Om6weQ85rIfJTzhWst0sXREOaBFgImGpqSPTuyOtyLc=:".into(),
    ] {
        let expected = checksum::Checksum::of_response(&format!("{header}\r\n")).unwrap();
        let matches = |file| folder.decoder.has_checksum(file, 0..4, &expected).unwrap();
        assert!(matches(&good) && !matches(&bad), "{header}");
    }
    let transcoded = format!("x-goog-hash: md5={md5}\r\nx-goog-stored-content-encoding: gzip\r\n");
    assert_eq!(checksum::Checksum::of_response(&transcoded), None);
}

#[test]
fn a_manifest_beside_an_image_is_read_in_each_spelling() {
    let folder = Folder::new();
    for manifest in [
        format!("SHA256(./image)= {SHA256}\n"),
        format!("SHA256(/no/such/folder/image)= {SHA256}\n"),
        format!("{SHA256}  image\n"),
        format!("\u{feff}{SHA1} *./image\r\n"),
    ] {
        folder.write("vm/a.mf", manifest.as_bytes());
        assert_eq!(folder.file(b"data").unwrap(), b"data");
        refused(folder.file(b"dato"), "does not have the checksum");
    }
    folder.write("image", b"data");
    folder.write("vm/a.mf", format!("{SHA256}  ../image\n").as_bytes());
    assert_eq!(folder.file(b"dato").unwrap(), b"dato");
}

#[test]
fn only_a_checksum_of_the_whole_image_counts() {
    use checksum::Checksum;
    let s3 = "x-amz-checksum-sha256: Om6weQ85rIfJTzhWst0sXREOaBFgImGpqSPTuyOtyLc=";
    for ending in ["-2", "\r\nx-amz-checksum-type: COMPOSITE"] {
        assert_eq!(Checksum::of_response(&format!("{s3}{ending}\r\n")), None);
    }
    let redirect = "HTTP/1.1 302 Found\r\nContent-MD5: jXd/OF09/siBXSD3SWAm3A==\r\n";
    assert_eq!(Checksum::of_redirects(redirect), None);
    let found = Checksum::of_redirects(&format!("{redirect}X-Checksum-Sha256: {SHA256}\r\n"));
    assert_eq!(found.unwrap(), Checksum::of_response(s3).unwrap());
}
