//! [`Salvage`]: puts a damaged copy or fragment together unit by unit, when no member has all of it.
//!
//! Invariants: every unit that is taken has the digest in the store's own header; a unit is dropped only
//! from a copy, and only if its shard says that nothing refers to it.
//! Does not: store or retry (`repair` does).

use std::collections::BTreeSet;

use bytes::Bytes;
use hedgerow_env::{BlobName, Scheme, StoreId};
use hedgerow_erasure::{Source, StripeRead, Unit, parity_of};
use hedgerow_protocol::{
    BlobHeader, GrainMask, GrainSet, HBlockRefusal, HBlockReply, HBlockRequest, MOVED_MAX,
    ShardReply, ShardRequest, UnitRecord,
};

use crate::context::Context;
use crate::fetch::Blob;
use crate::fragments::placement_of;
use crate::local::LocalStore;
use crate::ports::Destination;
use crate::sources::is_down;
use crate::verify::verify_blob;

/// One attempt to salvage what a store holds of one blob.
pub(crate) struct Salvage<'a> {
    context: &'a Context,
    local: &'a LocalStore,
    header: &'a BlobHeader,
    /// The other members that have answered every request so far, and hold the blob.
    sources: Vec<StoreId>,
    /// The blob's units, numbered as in the map, that were found intact nowhere.
    corrupt: BTreeSet<u16>,
    /// Some source was too busy to say what it has.
    pub(crate) met_busy_source: bool,
}

impl<'a> Salvage<'a> {
    /// `header` is that of the store's own copy.
    pub(crate) fn new(
        context: &'a Context,
        local: &'a LocalStore,
        header: &'a BlobHeader,
        mut sources: Vec<StoreId>,
    ) -> Self {
        let view = context.shards.view();
        sources.retain(|store| *store != local.id() && !is_down(&view, *store));
        Self {
            context,
            local,
            header,
            sources,
            corrupt: BTreeSet::new(),
            met_busy_source: false,
        }
    }

    /// The intact copy or fragment. Otherwise the units of the blob that are lacking for it.
    pub(crate) async fn run(&mut self) -> Result<Blob, Vec<u16>> {
        let (header, name) = (self.header, self.header.name);
        let stored = header.units.iter().take_while(|it| !it.is_listed());
        let mut units = Vec::new();
        for (number, record) in (0..=u16::MAX).zip(stored) {
            let own = self.local.store().read_units_unverified(name, vec![number]);
            units.push(own.await.ok().and_then(|read| intact(record, read)));
        }
        match name.container.scheme() {
            None => self.complete_copy(&mut units).await,
            Some(scheme) => self.complete_fragment(scheme, &mut units).await,
        }
        let units: Option<Vec<Unit>> = units.into_iter().collect();
        let blob = units.and_then(|units| assemble(header, &units));
        blob.ok_or_else(|| self.corrupt.iter().copied().collect())
    }

    async fn complete_copy(&mut self, units: &mut [Option<Unit>]) {
        let header = self.header;
        for ((number, record), unit) in (0..=u16::MAX).zip(&header.units).zip(units.iter_mut()) {
            for source in self.sources.clone() {
                if unit.is_none() {
                    let read = self.read(source, number).await;
                    *unit = read.and_then(|read| intact(record, read));
                }
            }
        }
        if units.iter().all(Option::is_some) {
            return;
        }
        let live = live_grains(self.context, header.name).await;
        for (number, unit) in (0..=u16::MAX).zip(units).filter(|it| it.1.is_none()) {
            match &live {
                Some(live) if live.of_unit(number) == GrainMask::NONE => {
                    *unit = Some((UnitRecord::TRIMMED, Bytes::new()));
                }
                _ => self.corrupt.extend([number]),
            }
        }
    }

    async fn complete_fragment(&mut self, scheme: Scheme, units: &mut [Option<Unit>]) {
        let header = self.header;
        if units.iter().all(Option::is_some) {
            return;
        }
        let placement = placement_of(self.context, header.name.container).await;
        let (Some(placement), Some(own)) = (placement, header.position()) else {
            return;
        };
        let position_of = |store: &StoreId| Some((*store, placement.position_of(*store)?));
        let mut members = Vec::from_iter(self.sources.iter().filter_map(position_of));
        members.retain(|(_, position)| *position < scheme.width());
        let listed =
            Vec::from_iter((0..=u16::MAX).zip(header.blob_units().iter().map(|it| it.digest)));
        let rows = (0..=u16::MAX).zip(listed.chunks(scheme.data().into()));
        for ((row, wanted), unit) in rows.zip(units).filter(|it| it.1.is_none()) {
            let sources = members.iter().map(|it| Source::new(it.1, false));
            let mut read = StripeRead::new(scheme, wanted, sources.collect());
            self.read_row(&mut read, &members, row).await;
            let data = Vec::from_iter(wanted.iter().map(|it| read.unit(it.0).cloned()));
            let lacking = wanted.iter().zip(&data).filter(|it| it.1.is_none());
            self.corrupt.extend(lacking.map(|((number, _), _)| *number));
            let found = match own < scheme.data() {
                true => data.get(usize::from(own)).cloned().flatten(),
                false => Option::<Vec<Unit>>::from_iter(data)
                    .and_then(|data| parity_of(scheme, &data, own)),
            };
            *unit = found.filter(|it| it.0 == header.units[usize::from(row)]);
        }
    }

    /// Sends the requests of `read`, which is of one row, until it asks for no more.
    async fn read_row(&mut self, read: &mut StripeRead, members: &[(StoreId, u8)], row: u16) {
        loop {
            let requests = read.requests();
            if requests.is_empty() {
                return;
            }
            for source in requests.into_keys() {
                match self.read(members[source].0, row).await {
                    Some((records, payload)) => {
                        read.answered(source, &[row], &records, payload);
                    }
                    None => read.failed(source, &[row]),
                }
            }
        }
    }

    /// One unit of what `store` holds, not verified. A silent source costs one time-out in all.
    async fn read(&mut self, store: StoreId, unit: u16) -> Option<(Vec<UnitRecord>, Bytes)> {
        if !self.sources.contains(&store) {
            return None;
        }
        let (context, name, units) = (self.context, self.header.name, vec![unit]);
        let (to, timeout) = (Destination::Store(store), context.config.fetch_timeout);
        let request = HBlockRequest::Read { store, name, units };
        match (context.members.call(to, request, Bytes::new(), timeout)).await {
            Ok((HBlockReply::Units(records), payload)) => {
                context.fetched_bytes.add(payload.len() as u64);
                return Some((records, payload));
            }
            Ok((HBlockReply::Refused(HBlockRefusal::Damaged), _)) => return None,
            Ok((HBlockReply::Refused(HBlockRefusal::Busy { .. }), _)) => {
                self.met_busy_source = true
            }
            Ok(_) | Err(_) => {}
        }
        self.sources.retain(|other| *other != store);
        None
    }
}

/// The unit that was read, if it is the one of `expected`. Its holder may have dropped dead grains of it.
fn intact(expected: &UnitRecord, (records, stored): (Vec<UnitRecord>, Bytes)) -> Option<Unit> {
    let [record] = records[..] else { return None };
    let is_same = record.digest == expected.digest || record == UnitRecord::TRIMMED;
    let is_whole = stored.len() == record.stored_bytes as usize;
    (is_same && is_whole && record.digest_of(&stored) == record.digest).then_some((record, stored))
}

/// The blob of `header` with these stored units.
fn assemble(header: &BlobHeader, units: &[Unit]) -> Option<Blob> {
    let mut assembled = header.clone();
    for (record, (found, _)) in assembled.units.iter_mut().zip(units) {
        *record = *found;
    }
    let mut payload = Vec::from_iter(units.iter().map(|it| &it.1[..])).concat();
    if (header.is_trimmed() || assembled.is_trimmed()) && assembled != *header {
        // A copy that lacks grains lists the ranges that it keeps.
        assembled.moved = Some(header.ranges())
            .filter(|it| it.len() <= MOVED_MAX)
            .unwrap_or_default();
        // A source may have grains that this copy has dropped. With them it would pass for the
        // original, whose header it no longer has.
        let dropped = (assembled.stored_grains())
            .map(|(unit, grain)| !header.units[usize::from(unit)].holds(grain.mask));
        (assembled, payload) = assembled.trim(&payload, &Vec::from_iter(dropped))?;
    }
    let payload = Bytes::from(payload);
    let is_intact = !payload.is_empty() && verify_blob(&assembled, &payload).is_ok();
    is_intact.then_some((assembled, payload))
}

/// The grains of `name` that are live, if its shard knows of dead ones.
async fn live_grains(context: &Context, name: BlobName) -> Option<GrainSet> {
    let group = context.shards.shard_of(name.container)?;
    let request = ShardRequest::LiveGrains(vec![name]);
    match (context
        .shards
        .ask(group, request, context.config.shard_timeout))
    .await
    {
        Ok(ShardReply::LiveGrains(mut found)) => found.pop().map(|blob| blob.grains),
        Ok(_) | Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::UnitEncoding;

    use super::*;
    use crate::testing::blob;

    #[test]
    fn a_trimmed_copy_that_takes_a_whole_unit_still_agrees_with_the_original() {
        let payload = Bytes::from([[1; 4096], [2; 4096]].concat());
        let (mut original, absent) = (blob(1, 1).0, GrainMask::NONE);
        let unit = &mut original.units[0];
        (unit.logical_bytes, unit.stored_bytes) = (8192, 8192);
        unit.encoding = UnitEncoding::Grains { absent };
        unit.digest = unit.digest_of(&payload);
        let (trimmed, _) = original.trim(&payload, &[true, false]).unwrap();

        let (salvaged, _) = assemble(&trimmed, &[(original.units[0], payload)]).unwrap();
        assert!(salvaged.agrees_with(&original));
        assert_eq!(salvaged, trimmed);
    }
}
