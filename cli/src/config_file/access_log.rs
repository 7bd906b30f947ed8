//! The section `[access_log]` of a node's configuration file.

use std::path::Path;

use hedgerow_env::{ByteCount, parse_byte_count};
use serde::Deserialize;
use toml::Spanned;

use super::Places;
use super::tuning::Size;
use crate::access_log::{BYTES_DEFAULT, BYTES_MIN, DIRECTORY_DEFAULT, LogFiles};

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct AccessLogTable {
    enabled: Option<bool>,
    directory: Option<String>,
    size: Option<Spanned<Size>>,
}

fn parse_size(text: &str) -> Result<u64, String> {
    match parse_byte_count(text)?.0 {
        bytes @ BYTES_MIN.. => Ok(bytes),
        _ => Err(format!(
            "use at least {}, or `enabled = false` for no log",
            ByteCount(BYTES_MIN)
        )),
    }
}

/// `None` if the log is turned off.
pub(super) fn resolve(
    places: &mut Places<'_>,
    table: AccessLogTable,
    data_directory: &str,
) -> anyhow::Result<Option<LogFiles>> {
    const SIZE: &str = "access_log.size";
    let size = table
        .size
        .map(|size| parse_size(&places.take(SIZE, 0, size).0));
    let bytes_max = size.unwrap_or(Ok(BYTES_DEFAULT));
    let directory = table.directory.as_deref().unwrap_or(DIRECTORY_DEFAULT);
    let files = LogFiles {
        directory: Path::new(data_directory).join(directory),
        bytes_max: bytes_max.map_err(|problem| places.wrong(SIZE, 0, &problem))?,
    };
    Ok(table.enabled.unwrap_or(true).then_some(files))
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    const NODE: &str = "name = 'n'\ndata_directory = '/d'\nlisten = 'a:1'\nseeds = ['a:1']\n\
        [[pool]]\ndirectory = 'p'\ncapacity = '100GiB'\n";

    #[test]
    fn the_log_is_on_unless_it_is_turned_off_and_has_a_least_size() {
        let read = |table: &str| parse(&format!("{NODE}{table}")).map(|file| file.access_log);
        let files = |directory: &str, bytes_max| {
            let directory = directory.into();
            Some(LogFiles {
                directory,
                bytes_max,
            })
        };
        assert_eq!(read("").unwrap(), files("/d/access-log", BYTES_DEFAULT));
        let own = read("[access_log]\ndirectory = '/var/log/s3'\nsize = '1GiB'");
        assert_eq!(own.unwrap(), files("/var/log/s3", 1 << 30));
        assert_eq!(read("[access_log]\nenabled = false").unwrap(), None);
        let error = read("[access_log]\nsize = 0").unwrap_err().to_string();
        assert!(
            error.starts_with("line 9: access_log.size: use at least 32 MiB"),
            "{error}"
        );
    }
}
