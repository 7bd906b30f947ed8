//! Reads the output of `multipathd show config`, to tell whether multipathd takes Hedgerow's disks.
//!
//! Does not: evaluate regular expressions in full. It knows literals, anchors, alternatives and
//! `.*`, and takes any other pattern for one that does not match.

const VENDOR: &str = "HEDGEROW";
const PRODUCT: &str = "Virtual Disk";
/// Patterns of `wwid` or `devnode` that match every SCSI disk.
const EVERY_DISK: [&str; 6] = ["*", ".*", "^.*", "^.*$", "^sd[a-z]", "^sd[a-z]*"];

/// What a top-level section holds.
#[derive(Default)]
struct Section<'a> {
    /// Its own keywords, with their values.
    values: Vec<(&'a str, &'a str)>,
    /// The patterns of vendor and product in each subsection. A missing pattern is empty.
    devices: Vec<(&'a str, &'a str)>,
}

/// Says why multipathd with this configuration would not serve Hedgerow's disks.
pub(super) fn obstacle(config: &str) -> Option<&'static str> {
    let [devices, blacklist, exceptions] =
        ["devices", "blacklist", "blacklist_exceptions"].map(|name| Section::of(config, name));
    // An exception overrides only entries of its own kind (multipath.conf(5)).
    let excludes_all = |&(keyword, pattern): &(&str, &str)| {
        matches!(keyword, "wwid" | "devnode")
            && EVERY_DISK.contains(&pattern)
            && exceptions.values.iter().all(|(it, _)| *it != keyword)
    };
    if (blacklist.covers_hedgerow() && !exceptions.covers_hedgerow())
        || blacklist.values.iter().any(excludes_all)
    {
        return Some("multipathd's blacklist covers the disks of the vendor HEDGEROW");
    }
    let has_section = (devices.devices.iter()).any(|(vendor, _)| vendor.contains(VENDOR));
    (!has_section).then_some("multipathd has no section for the vendor HEDGEROW")
}

impl<'a> Section<'a> {
    fn of(config: &'a str, name: &str) -> Self {
        let (mut section, mut path) = (Self::default(), Vec::new());
        for line in config.lines().map(str::trim) {
            let (keyword, value) = line.split_once(' ').unwrap_or((line, ""));
            if keyword == "}" {
                path.pop();
            } else if value == "{" {
                path.push(keyword);
                if path == [name, "device"] {
                    section.devices.push(("", ""));
                }
            } else if path.first() == Some(&name) {
                let value = value.trim_matches('"');
                match (path.len(), keyword, section.devices.last_mut()) {
                    (1, ..) => section.values.push((keyword, value)),
                    (_, "vendor", Some(device)) => device.0 = value,
                    (_, "product", Some(device)) => device.1 = value,
                    _ => {}
                }
            }
        }
        section
    }

    fn covers_hedgerow(&self) -> bool {
        let mut devices = self.devices.iter();
        devices.any(|(vendor, product)| is_match(vendor, VENDOR) && is_match(product, PRODUCT))
    }
}

/// As in multipath.conf(5), a pattern matches anywhere in `text`, and a leading `!` inverts it.
fn is_match(pattern: &str, text: &str) -> bool {
    let (is_inverted, pattern) = (pattern.starts_with('!'), pattern.trim_start_matches('!'));
    let is_found = pattern.split('|').any(|branch| {
        let literal = branch.trim_matches(['^', '$', '(', ')', '.', '*']);
        let is_open_ended = !branch.ends_with('$') || branch.ends_with("*$");
        let is_open_at_start = !branch.starts_with('^') || branch.starts_with("^.*");
        text.contains(literal)
            && (is_open_at_start || text.starts_with(literal))
            && (is_open_ended || text.ends_with(literal))
    });
    is_found != is_inverted
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHIPPED: &str = include_str!("../../multipath.conf");

    fn device(section: &str, vendor: &str, product: &str) -> String {
        let patterns = format!("\t\tvendor \"{vendor}\"\n\t\tproduct \"{product}\"\n");
        format!("{section} {{\n\tdevice {{\n{patterns}\t}}\n}}\n")
    }

    #[test]
    fn only_a_device_section_makes_a_multipath_host() {
        assert_eq!(obstacle(SHIPPED), None);
        for section in ["blacklist", "blacklist_exceptions"] {
            assert!(obstacle(&device(section, VENDOR, ".*")).is_some());
        }
        assert!(obstacle(&device("devices", "NETAPP", "LUN")).is_some());
    }

    #[test]
    fn a_blacklist_overrides_the_device_section_unless_it_has_an_exception() {
        let is_served = |more: &str| obstacle(&format!("{more}{SHIPPED}")).is_none();
        for vendor in [VENDOR, "^HEDGE", ".*", "(IBM|HEDGEROW)", "!NETAPP"] {
            let blacklist = device("blacklist", vendor, ".*");
            assert!(!is_served(&blacklist), "{vendor}");
            let exception = device("blacklist_exceptions", VENDOR, PRODUCT);
            assert!(is_served(&format!("{blacklist}{exception}")), "{vendor}");
        }
        assert!(is_served(&device("blacklist", "^DGC", ".*")));
        assert!(is_served(&device("blacklist", ".*", "Universal Xport")));
        assert!(is_served(
            "blacklist {\n\tdevnode \"!^(sd[a-z]|dasd[a-z])\"\n}\n"
        ));
        assert!(!is_served("blacklist {\n\twwid \".*\"\n}\n"));
    }
}
