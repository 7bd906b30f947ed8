//! Reads a blob unit by unit, when members refuse larger reads because a part of their copies is damaged.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;

use super::assemble::{Plain, Reply};
use super::{FetchError, Fetcher, Wanted};
use crate::container::Container;
use crate::metrics::Trace;
use crate::read::suspects::Lacking;

impl Fetcher {
    pub(super) async fn fetch_by_unit(
        &self,
        container: &Container,
        want: &Wanted,
        lacking: &Mutex<Vec<Lacking>>,
        trace: &Trace,
    ) -> Result<Reply, FetchError> {
        let mut units = Vec::with_capacity(want.units.len());
        for unit in &want.units {
            let one = Wanted {
                units: vec![*unit],
                missing: want.missing.clone(),
                hedges_early: false,
                takes_grains: false,
                met_damage: AtomicBool::new(false),
                ..*want
            };
            let reply = self.fetch_at_once(container, &one, lacking, trace).await?;
            for (number, plain) in &reply.units {
                let (buffer, within) = reply.locate(plain);
                units.push((*number, Plain::Decompressed(buffer.slice(within))));
            }
        }
        Ok(Reply {
            blob: want.blob,
            payload: Bytes::new(),
            units,
        })
    }
}
