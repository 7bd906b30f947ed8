//! Reads a range of a disk: each piece from the write log if that has it, and else from the map.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;

use super::DiskIo;
use crate::error::IoError;
use crate::metrics::Trace;
use crate::pieces::{Piece, pieces};
use crate::read::Holes;
use crate::write::Original;

impl DiskIo {
    pub(crate) async fn read_range(
        &self,
        offset: u64,
        length: u64,
        holes: Holes,
        trace: &Trace,
    ) -> Result<Bytes, IoError> {
        self.lease.check(offset, length)?;
        let _in_flight = self.lease.begin();
        let container_bytes = self.lease.record().container_bytes;
        let cut = pieces(offset, length, container_bytes, container_bytes);
        if let [piece] = &cut[..] {
            return self.read_piece(piece, holes, trace).await;
        }
        let parts = cut.iter().map(|piece| self.read_piece(piece, holes, trace));
        let parts: Result<Vec<Bytes>, IoError> = join_all(parts).await.into_iter().collect();
        Ok(parts?.concat().into())
    }

    async fn read_piece(
        &self,
        piece: &Piece,
        holes: Holes,
        trace: &Trace,
    ) -> Result<Bytes, IoError> {
        self.assert_within_container(piece);
        let bytes = match self.log.read(piece, holes, trace).await? {
            Some(logged) => logged,
            None => self.reader.read_mapped(piece, holes, trace).await?.0,
        };
        assert_eq!(
            bytes.len() as u64,
            piece.length_bytes(),
            "a read returns its whole piece"
        );
        Ok(bytes)
    }

    /// Looks a range up for a copy, as a read would.
    pub(crate) async fn original(
        &self,
        (offset, length): (u64, u64),
        trace: &Trace,
    ) -> Result<Arc<Original>, IoError> {
        self.lease.check(offset, length)?;
        let (_in_flight, container_bytes) =
            (self.lease.begin(), self.lease.record().container_bytes);
        let (mut extents, mut before) = (Vec::new(), 0);
        for piece in pieces(offset, length, container_bytes, container_bytes) {
            let container = self.containers.get(piece.index);
            self.log.before_look_up(&piece, trace).await?;
            for mut extent in self.reader.map_of(&container, piece.block_range()).await? {
                extent.first_block = extent.first_block - piece.first_block + before;
                extents.push(extent);
            }
            before += piece.blocks;
        }
        Ok(Original::mapped(extents))
    }
}
