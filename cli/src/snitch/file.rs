//! The snitch file, which all nodes can share: one `NODE DATA-CENTRE RACK` a line.
//!
//! Invariant: the whole file is checked, not only this node's line, so a mistake shows at the first
//! node that starts.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;

use hedgerow_env::text::decode_lossy;
use hedgerow_protocol::Location;

use super::ranges::RangeTable;
use super::text::{fields, quoted};
use super::{Subject, location};

/// Room for over ten thousand nodes; anything larger is another file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The location that the file at `path` gives `subject`. An error names the file.
pub(crate) fn locate(path: &Path, subject: Subject<'_>) -> Result<Location, String> {
    let located = read(path).and_then(|bytes| Entries::parse(&bytes)?.locate(subject));
    located.map_err(|problem| format!("{}: {problem}", path.display()))
}

#[expect(clippy::disallowed_methods, reason = "read before there is a node")]
fn read(path: &Path) -> Result<Vec<u8>, String> {
    let unreadable = |error| format!("cannot be read: {error}");
    // Opening a named pipe could wait for ever.
    if !std::fs::metadata(path).map_err(unreadable)?.is_file() {
        return Err("is not a regular file".into());
    }
    let (file, mut bytes) = (std::fs::File::open(path).map_err(unreadable)?, Vec::new());
    let read = file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes);
    if read.map_err(unreadable)? as u64 > FILE_BYTES_MAX {
        return Err(format!("is larger than {} MiB", FILE_BYTES_MAX >> 20));
    }
    Ok(bytes)
}

#[derive(Debug, Default)]
struct Entries {
    names: BTreeMap<String, Location>,
    ranges: RangeTable,
    /// The first spelling of each data centre, and of each rack in it, by their lower case.
    spellings: BTreeMap<String, String>,
}

impl Entries {
    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let mut entries = Self::default();
        let text = decode_lossy(bytes);
        for (number, line) in (1..).zip(text.lines()) {
            // Excel announces its separator in the first line.
            if number > 1 || !line.starts_with("sep=") {
                let added = entries.add(line);
                added.map_err(|problem| format!("line {number}: {problem}"))?;
            }
        }
        Ok(entries)
    }

    fn add(&mut self, line: &str) -> Result<(), String> {
        const COLUMNS: &str = "a node's name, address or range, its data centre and its rack";
        let fields = fields(line, 3)?;
        let [node, data_centre, rack] = fields.as_slice() else {
            if fields.is_empty() {
                return Ok(());
            }
            return Err(format!(
                "{} has {} fields, expected 3: {COLUMNS}. Quote a name with spaces, and begin a \
                 comment with #",
                quoted(line.trim()),
                fields.len()
            ));
        };
        match fields.iter().position(|field| is_rack_heading(field)) {
            // A heading in the right order is harmless: the entry of a node that does not exist.
            Some(2) | None => {}
            Some(_) => return Err(format!("the columns must be in this order: {COLUMNS}")),
        }
        let location = location(data_centre, rack)?;
        self.check_spelling(data_centre.clone())?;
        self.check_spelling(format!("{data_centre}/{rack}"))?;
        let is_consistent = if is_range(node) {
            self.ranges.insert(node.parse()?, location)
        } else {
            let known = self.names.entry(comparable(node));
            *known.or_insert_with(|| location.clone()) == location
        };
        if !is_consistent {
            let node = quoted(node);
            return Err(format!("an earlier line gives {node} another location"));
        }
        Ok(())
    }

    /// Two spellings of one name would count as two failure domains.
    fn check_spelling(&mut self, name: String) -> Result<(), String> {
        let first = self.spellings.entry(name.to_lowercase());
        let first = first.or_insert_with(|| name.clone());
        if *first != name {
            let (first, name) = (quoted(first), quoted(&name));
            return Err(format!("an earlier line spells {name} as {first}"));
        }
        Ok(())
    }

    /// By the node's name, else by its advertised address as written, else by address range.
    fn locate(&self, subject: Subject<'_>) -> Result<Location, String> {
        let names = [subject.name, subject.address, subject.host()];
        let mut named = names.iter().map(|name| self.names.get(&comparable(name)));
        if let Some(location) = named.find_map(|found| found) {
            return Ok(location.clone());
        }
        self.ranges.locate(subject)?.ok_or_else(|| {
            format!(
                "no line matches this node: add one for its name {} or its address {}",
                quoted(subject.name),
                quoted(subject.host())
            )
        })
    }
}

fn is_rack_heading(field: &str) -> bool {
    field.eq_ignore_ascii_case("rack")
}

/// Whether `node` is meant as an address or range, so that a mistyped one is not taken for a name.
fn is_range(node: &str) -> bool {
    let address = node.split('/').next().unwrap_or(node);
    let has_only = |allowed: fn(char) -> bool| address.chars().all(allowed);
    let is_ipv4 = address.contains('.') && has_only(|c| c.is_ascii_digit() || ".*".contains(c));
    let is_ipv6 = address.matches(':').count() > 1 && !address.contains("]:");
    is_ipv4 || is_ipv6
}

/// Host names have no case, and may end in a dot.
fn comparable(name: &str) -> String {
    name.trim_end_matches('.').to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "# Z\u{fc}rich is new\n\
                        10.1.0.0/16 ams r1\n\
                        \n\
                        Node-7 z\u{fc}rich r7 # moved\n\
                        store.example.org. fra r2\n\
                        10.1.0.9:7101 ams r9\n\
                        fd00::/8 fra r6\n";

    fn locate_in(bytes: &[u8], name: &str, address: &str) -> Result<String, String> {
        let found = Entries::parse(bytes)?.locate(Subject { name, address })?;
        Ok(format!("{}/{}", found.data_centre, found.rack))
    }

    #[test]
    fn a_name_outranks_an_address_and_no_match_is_an_error() {
        for (name, address, expected) in [
            ("node-7", "10.1.0.7:7100", "z\u{fc}rich/r7"),
            ("other", "10.1.0.9:7100", "ams/r1"),
            ("other", "10.1.0.9:7101", "ams/r9"),
            ("other", "store.example.org:7100", "fra/r2"),
            ("other", "[fd00::1]:7100", "fra/r6"),
        ] {
            assert_eq!(locate_in(FILE.as_bytes(), name, address).unwrap(), expected);
        }
        let error = locate_in(FILE.as_bytes(), "other", "10.2.0.1:7100").unwrap_err();
        assert!(error.contains("no line matches"), "{error}");
        assert!(error.contains("\"other\" or its address \"10.2.0.1\""));
    }

    #[test]
    fn the_file_is_read_as_editors_and_spreadsheets_save_it() {
        let utf16 = |text: &str, unit: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(unit).collect()
        };
        let marked = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
        for bytes in [
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(FILE, u16::to_le_bytes),
            marked.into(),
            FILE.replace('\n', "\r").into(),
            FILE.replace(' ', " \t ").into(),
            "sep=;\nNode;Data centre;Rack\n;;\nnode-7;z\u{fc}rich;r7;;".into(),
            "\"node-7\", \"z\u{fc}rich\" ,r7".into(),
            b"# Latin-1: \xfc\nnode-7 z\xc3\xbcrich r7".into(),
        ] {
            let found = locate_in(&bytes, "node-7", "10.1.0.7:1");
            assert_eq!(found.as_deref(), Ok("z\u{fc}rich/r7"), "{bytes:?}");
        }
        for line in ["n\tNew York\tr#1", "n,New York,r#1", "n \"New York\" r#1"] {
            let found = locate_in(line.as_bytes(), "n", "10.0.0.1:1");
            assert_eq!(found.as_deref(), Ok("New York/r#1"), "{line}");
        }
    }

    #[test]
    fn a_wrong_line_is_named_even_if_it_is_another_nodes() {
        for (line, expected) in [
            (&b"b ams"[..], "has 2 fields"),
            (b"b New York r1", "Quote a name with spaces"),
            (b"b,,r1", "data centre \"\""),
            (b"b \"ams r1", "not closed"),
            (b"b z\xfcrich r1", "not UTF-8"),
            (b"10.0.0.300 ams r1", "not an IP address"),
            (b"10.1.*.* ams r1", "such as 10.1.0.0/16"),
            (b"fd00::/200 ams r1", "not an IP address"),
            (b"A ams r2", "an earlier line"),
            (b"b AMS r2", "spells \"AMS\" as \"ams\""),
            (b"b ams R1", "spells \"ams/R1\" as"),
            (b"b zu\xcc\x88rich r1", "combining accent"),
            (b"node rack dc", "in this order"),
        ] {
            let bytes = [b"a ams r1\r\n\r\n", line].concat();
            let error = locate_in(&bytes, "a", "10.0.0.1:1").unwrap_err();
            assert!(error.starts_with("line 3: "), "{error}");
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "a test of reading files")]
    fn only_a_regular_file_within_the_limit_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("topology");
        assert!(
            read(directory.path())
                .unwrap_err()
                .contains("not a regular file")
        );
        std::fs::write(&path, vec![b'\n'; (1 << 20) + 1]).unwrap();
        assert_eq!(read(&path), Err("is larger than 1 MiB".into()));
        std::fs::remove_file(&path).unwrap();
        assert!(read(&path).unwrap_err().contains("cannot be read"));
    }
}
