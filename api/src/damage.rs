//! Finds the files and objects that damaged ranges belong to.

use bytes::Bytes;
use hedgerow_admin::{AdminClient, AdminError, ErrorCode};
use hedgerow_namespace::NameSearch;
use hedgerow_protocol::DamagedBytes;

/// The paths of a share's files, or the keys of a bucket's objects, that have bytes in `ranges`.
/// `source` is `DISK` or `DISK@SNAPSHOT`. It reads all their names.
///
/// # Errors
/// `Forbidden` below the role operator, or the rows cannot be read.
pub async fn damaged_names(
    client: &AdminClient,
    source: &str,
    ranges: &[DamagedBytes],
) -> Result<Vec<String>, AdminError> {
    let (_, partitions) = client.rows_of(source, (0, Bytes::new())).await?;
    let ranges = ranges.iter().map(|it| it.offset..it.offset + it.length);
    let mut search = NameSearch::new(ranges.collect(), partitions);
    while let Some(wanted) = search.wanted() {
        let (page, _) = client.rows_of(source, wanted).await?;
        search
            .take(&page)
            .map_err(|text| AdminError::new(ErrorCode::Refused, text))?;
    }
    Ok(search.names())
}
