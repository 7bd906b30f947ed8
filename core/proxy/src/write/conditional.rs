//! A write that is committed only if the map is unchanged, for the holders of a clustered disk.

use bytes::Bytes;
use hedgerow_protocol::MapExtent;

use super::BlobWriter;
use super::attempt::{Attempt, Ended, Rounds};
use super::map_update::MapUpdate;
use crate::container::{Container, KnownExtent};
use crate::error::IoError;
use crate::error::nothing_written;
use crate::operation::Operation;
use crate::pacing::Changed;
use crate::pieces::Piece;

impl BlobWriter {
    /// Takes a name for `data`, and commits it if the map still has what was `read`.
    pub(crate) async fn write_if(
        &self,
        (container, piece): (&Container, &Piece),
        data: &Bytes,
        read: &[KnownExtent],
        operation: &Operation,
    ) -> Result<Ended, IoError> {
        self.pacing.heat().note_write(container.id);
        let name = self.take_name(container, operation).await;
        let name = name.map_err(nothing_written)?;
        let range = piece.first_block..piece.first_block + piece.blocks;
        let expected = read.iter().map(|extent| MapExtent {
            first_block: extent.first_block,
            blocks: extent.blocks,
            target: extent.target,
            version: None,
        });
        let encoded = self.encode(data).encoded;
        let attempt = Attempt {
            container,
            operation,
            frame: Some(self.frame(name, std::slice::from_ref(&range), encoded)),
            change: MapUpdate::WriteIf(range, expected.collect()),
            sequence: name.sequence,
        };
        let (ended, _) = self.resume_attempt(&attempt, Rounds::default()).await?;
        container.with(|state| state.sequences.settle(name.sequence));
        if ended == Ended::Applied {
            let written = Changed::Written(data.len() as u64);
            self.pacing.note_commit(piece.index, name.sequence, written);
        }
        Ok(ended)
    }
}
