//! The header of a fragment (docs/format/fragment.md).
//!
//! A fragment is stored like a blob. Its first units are its part of each row. A listed record for each unit
//! of the whole blob follows, so any one header says where all of the blob belongs.

use hedgerow_env::Scheme;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{BlobHeader, UnitEncoding, UnitRecord};

/// What a parity unit has beyond the longest unit of its row, at most: its [`RowRecords`] and their length.
pub const ROW_RECORDS_BYTES_MAX: u32 = 512;

/// The records of one row's units, at the end of each of its parity units. Their envelope names the code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowRecords(pub Vec<UnitRecord>);

impl UnitRecord {
    /// Whether it only lists a unit of a coded blob.
    #[must_use]
    pub fn is_listed(&self) -> bool {
        matches!(self.encoding, UnitEncoding::Listed { .. })
    }
}

impl BlobHeader {
    /// The position of the fragment that it heads; `None` for a copy.
    #[must_use]
    pub fn position(&self) -> Option<u8> {
        match self.units.last()?.encoding {
            UnitEncoding::Listed { position } => Some(position),
            _ => None,
        }
    }

    /// The records that map entries number. Those of a fragment have only plain lengths and digests.
    #[must_use]
    pub fn blob_units(&self) -> &[UnitRecord] {
        let first = self.units.iter().position(UnitRecord::is_listed);
        &self.units[first.unwrap_or(0)..]
    }

    /// Of a whole blob. A parity unit is as long as the longest unit of its row.
    pub(crate) fn mean_fragment_bytes(&self, scheme: Scheme) -> u32 {
        let rows = self.units.chunks(scheme.data().into());
        let longest = rows.filter_map(|row| row.iter().map(|it| u64::from(it.stored_bytes)).max());
        let all = self.payload_bytes() + longest.sum::<u64>() * u64::from(scheme.parity());
        u32::try_from(all.div_ceil(scheme.width().into())).unwrap_or(crate::BLOB_BYTES_MAX)
    }
}

envelope! { RowRecords = 361 v 1 }
