//! The table `[location]`: a node's data centre and rack, written out or from a snitch.
//!
//! Invariant: the table has one source at most, so no rule of precedence has to be known.

use std::path::Path;

use hedgerow_protocol::Location;
use serde::Deserialize;
use toml::Spanned;

use super::Places;
use crate::snitch::ranges::RangeTable;
use crate::snitch::{self, Subject};

const FQDN: &str = "location.fqdn";
const RANGE: &str = "location.range";
const FILE: &str = "location.snitch_file";
const COMMAND: &str = "location.snitch_command";

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct LocationTable {
    #[serde(alias = "data_center")]
    data_centre: Option<Spanned<String>>,
    rack: Option<Spanned<String>>,
    fqdn: Option<Spanned<String>>,
    range: Option<Vec<RangeEntry>>,
    snitch_file: Option<Spanned<String>>,
    snitch_command: Option<Spanned<Vec<String>>>,
}

impl LocationTable {
    pub(super) fn forget_command(&mut self) {
        self.snitch_command = None;
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RangeEntry {
    cidr: Spanned<String>,
    #[serde(alias = "data_center")]
    data_centre: String,
    rack: String,
}

/// The location of `subject`. Relative paths start at `directory`.
pub(super) fn resolve(
    places: &mut Places<'_>,
    table: LocationTable,
    subject: Subject<'_>,
    directory: &Path,
) -> anyhow::Result<Location> {
    let is_written_out = table.data_centre.is_some() || table.rack.is_some();
    let fqdn = table.fqdn.map(|name| places.take(FQDN, 0, name));
    let file = table.snitch_file.map(|path| places.take(FILE, 0, path));
    let command = table.snitch_command;
    let command = command.map(|words| places.take(COMMAND, 0, words));
    let ranges = table.range.map(|all| ranges(places, all)).transpose()?;
    let sources = [
        (FQDN, fqdn.is_some()),
        (FILE, file.is_some()),
        (COMMAND, command.is_some()),
        (RANGE, ranges.is_some()),
    ];
    let mut given = sources.iter().filter(|(_, is_given)| *is_given);
    let Some((key, _)) = given.next() else {
        let mut written = |key, value: Option<Spanned<String>>, default: &str| {
            value.map_or_else(|| default.into(), |value| places.take(key, 0, value))
        };
        return Ok(Location {
            data_centre: written("location.data_centre", table.data_centre, "dc-1"),
            rack: written("location.rack", table.rack, "rack-1"),
        });
    };
    let located = if is_written_out || given.next().is_some() {
        Err(
            "give either fqdn, or data_centre and rack, or one of range, snitch_file and \
             snitch_command"
                .into(),
        )
    } else if let Some(path) = file {
        snitch::file::locate(&directory.join(path), subject)
    } else if let Some(words) = command {
        snitch::command::locate(&words, directory, subject)
    } else if let Some(ranges) = ranges {
        let address = subject.address;
        let unknown = || format!("no range contains the advertised address {address:?}: add one");
        ranges.locate(subject).and_then(|at| at.ok_or_else(unknown))
    } else {
        of_name(&fqdn.unwrap_or_default())
    };
    located.map_err(|problem| places.wrong(key, 0, &problem))
}

fn of_name(fqdn: &str) -> Result<Location, String> {
    let location = hedgerow_node::location_of_name(fqdn);
    if location.rack.is_empty() || location.data_centre.is_empty() {
        return Err(format!("{fqdn:?} is not node.rack.data-centre or longer"));
    }
    Ok(location)
}

fn ranges(places: &mut Places<'_>, entries: Vec<RangeEntry>) -> anyhow::Result<RangeTable> {
    let mut table = RangeTable::default();
    for (position, entry) in entries.into_iter().enumerate() {
        let cidr = places.take(RANGE, position, entry.cidr);
        let wrong = |problem: String| places.wrong(RANGE, position, &problem);
        let location = snitch::location(&entry.data_centre, &entry.rack).map_err(wrong)?;
        if !table.insert(cidr.trim().parse().map_err(wrong)?, location) {
            let problem = format!("an earlier entry gives {cidr:?} another location");
            return Err(wrong(problem));
        }
    }
    Ok(table)
}

#[cfg(test)]
mod tests {
    use crate::config_file::parse;

    const NODE: &str = "name = 'n1'\ndata_directory = 'd'\nlisten = '10.1.2.3:7100'\n\
                        seeds = ['10.1.2.3:7100']\npool = [{directory = 'p', capacity = '9GiB'}]\n\
                        [location]\n";

    /// The location that this table gives, which begins in line 7; or the error.
    fn check(table: &str) -> String {
        match parse(&format!("{NODE}{table}")).map(|file| file.node.location) {
            Ok(found) => format!("{}/{}", found.data_centre, found.rack),
            Err(error) => format!("{error:#}"),
        }
    }

    fn range(cidr: &str, rack: &str) -> String {
        format!("[[location.range]]\ncidr = '{cidr}'\ndata_centre = 'ams'\nrack = '{rack}'\n")
    }

    #[test]
    fn each_source_gives_a_location_or_an_error_with_its_line() {
        let wide = range("10.0.0.0/8", "r0");
        let echo = "snitch_command = ['echo', 'fra', 'r2']\n";
        for (table, expected) in [
            (format!("{wide}{}", range("10.1.2.0/24", "r2")), "ams/r2"),
            (echo.into(), "fra/r2"),
            (
                range("10.9.0.0/16", "r"),
                "line 8: location.range: no range",
            ),
            (range("10.0.0.0/8", ""), "line 8: location.range: rack \"\""),
            (
                format!("{wide}{}", range("10.1", "r")),
                "line 12: location.range: \"10.1\" is not",
            ),
            (
                format!("{wide}{}", range("10.1.0.0/8", "r1")),
                "line 12: location.range: an earlier entry",
            ),
            (
                "snitch_file = '/no/such/file'".into(),
                "line 7: location.snitch_file: /no/such/file: cannot be read",
            ),
            (
                format!("{echo}rack = 'r'"),
                "line 7: location.snitch_command: give either",
            ),
            (
                format!("{echo}{wide}"),
                "line 7: location.snitch_command: give either",
            ),
        ] {
            let found = check(&table);
            assert!(found.starts_with(expected), "{found}");
        }
    }
}
