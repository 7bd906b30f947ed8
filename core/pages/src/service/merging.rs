//! Answers SCATTERED, whose thresholds depend on the kind of drives that hold the container.

use hedgerow_protocol::{PlacementMember, Residence, ShardReply, ShardRequest};

use super::{Asked, Failure};
use crate::placement::Stores;
use crate::shard::{merge, moving, query, split};
use crate::state::View;

impl Asked<'_> {
    /// Answers the next group that is worth merging.
    pub(super) async fn scattered(&self, request: ShardRequest) -> Result<ShardReply, Failure> {
        let ShardRequest::Scattered {
            container,
            layer,
            first_block,
            young_from,
        } = request
        else {
            unreachable!("called for SCATTERED alone");
        };
        let stores = Stores::of(&self.service.0.directory.view());
        let ask = move |view: &dyn View, index| {
            if let Some(refusal) = moving::refusal_of(view, &request)? {
                return Ok(ShardReply::Refused(refusal));
            }
            let members = query::placement(view, container)?.map(|it| it.members);
            let is_flash = |it: &PlacementMember| {
                (stores.get(it.store)).is_some_and(|store| store.residence == Residence::Flash)
            };
            let drives = match members.is_some_and(|members| members.iter().all(is_flash)) {
                true => Residence::Flash,
                false => Residence::Hdd,
            };
            let (index, from) = (split::position(view, index)?, (first_block, young_from));
            merge::scattered(view, index, (container, layer), from, drives)
        };
        self.read(ask).await
    }
}
