//! [`Job`]: the calls of the block port that a command needs beyond
//! [`MediumOperation`](super::execute::MediumOperation), which is a public and closed set.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_ports::{AccessState, Compared, ReservationChange};

use crate::port::{BlockDevice, BlockError, OperationTag};

/// One call of the block port.
pub(crate) enum Job {
    CompareAndWrite {
        first_byte: u64,
        expected: Bytes,
        data: Bytes,
    },
    Copy {
        source: Arc<dyn BlockDevice>,
        destination: Arc<dyn BlockDevice>,
        /// In the source and in the destination.
        first_bytes: (u64, u64),
        length_bytes: u32,
    },
    ReadReservations,
    ChangeReservations {
        version: u64,
        bytes: Bytes,
    },
    AccessState,
    Activate,
}

/// The result of a job or of a medium operation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// What was read; empty for everything that returns nothing.
    Data(Bytes),
    Compared(Compared),
    /// Whether the compare-and-set succeeded. The device's copy is current either way.
    Stored(bool),
    AccessState(AccessState),
}

impl Job {
    /// Whether its end must be awaited before an abort is answered.
    pub(crate) fn changes(&self) -> bool {
        matches!(
            self,
            Self::CompareAndWrite { .. } | Self::Copy { .. } | Self::ChangeReservations { .. }
        )
    }

    pub(crate) async fn run(
        self,
        device: &dyn BlockDevice,
        tag: OperationTag,
    ) -> Result<Outcome, BlockError> {
        match self {
            Self::CompareAndWrite {
                first_byte,
                expected,
                data,
            } => {
                let compared = device.compare_and_write(first_byte, expected, data, tag);
                return compared.await.map(Outcome::Compared);
            }
            Self::ChangeReservations { version, bytes } => {
                let change = device.change_reservations(version, bytes).await?;
                let is_stored = matches!(change, ReservationChange::Stored(_));
                return Ok(Outcome::Stored(is_stored));
            }
            Self::AccessState => return Ok(Outcome::AccessState(device.access_state().await)),
            Self::Copy {
                source,
                destination,
                first_bytes,
                length_bytes,
            } => (destination.copy_from(&*source, first_bytes, length_bytes, tag)).await?,
            Self::ReadReservations => drop(device.read_reservations().await?),
            Self::Activate => device.activate().await?,
        }
        Ok(Outcome::Data(Bytes::new()))
    }
}
