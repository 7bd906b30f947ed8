//! *Ensure placed* and *substitute*: the placement rules on this node's view of the cluster, made
//! into PLACE.
//!
//! Invariant: whatever the copy says, the shard checks the proposal when it applies it; a proposal
//! that lost a race is answered with the placement that won.

use hedgerow_env::{ContainerId, Generation, Phase, PlacementEpoch, Scheme, StoreId, event};
use hedgerow_protocol::{
    LEVEL_ERASURE, Layout, Placement, Policy, ShardCommand, ShardOutcome, ShardRefusal, ShardReply,
};

use super::{Asked, Failure, reads};
use crate::placement::{
    Decision, Stores, Unplaceable, place_among, place_on_survivors, place_tiered, stripes,
    substitute_among,
};
use crate::shard::{ShardMachine, moving, query};

/// A race is lost to another placement, which is then the answer; more are odd.
const ATTEMPTS: usize = 4;

/// What a substitution asks for.
pub(super) struct Substitution<'a> {
    pub(super) container: ContainerId,
    pub(super) generation: Generation,
    pub(super) policy: &'a Policy,
    pub(super) known: PlacementEpoch,
    pub(super) unavailable: &'a [StoreId],
}

/// How a proposed placement fared.
enum Fared {
    Answer(ShardReply),
    /// Another placement stands now.
    Lost(Placement),
}

fn unplaceable(error: Unplaceable) -> ShardReply {
    ShardReply::Refused(ShardRefusal::Unplaceable { reason: error.0 })
}

impl Asked<'_> {
    /// Answers the container's placement, and makes one if there is none.
    pub(super) async fn ensure_placed(
        &self,
        container: ContainerId,
        generation: Generation,
        policy: &Policy,
    ) -> Result<ShardReply, Failure> {
        if let Err(reason) = policy.check() {
            return Ok(ShardReply::Refused(ShardRefusal::Malformed { reason }));
        }
        if let Some(scheme) = container.scheme() {
            return Box::pin(self.place_companion((container, scheme), generation, policy)).await;
        }
        let ask = move |view: &dyn crate::state::View, _| {
            let refusal = moving::refusal(view, container)?;
            Ok((refusal, query::placement(view, container)?))
        };
        // A placement never goes away while its disk is there: the local state is good enough, also
        // where the container has moved since.
        match reads::local(&self.replica, ask).await? {
            (Some(refusal), _) => return Ok(ShardReply::Refused(refusal)),
            (None, Some(placement)) => return Ok(ShardReply::Placed { placement }),
            (None, None) => {}
        }
        let rules = self.rules(container.disk, policy).await;
        let _deciding = self.front.reports.deciding();
        let view = self.service.0.directory.view();
        // Writes go on after a dead node was removed; the reconciler adds the other copies later.
        let fewest = rules.policy.write_quorum();
        let stores = Stores::of(&view);
        let decided = if rules.is_tiered() {
            let now = self.service.0.env.now();
            self.front.reports.heat().note_new(now, container);
            let limit = view.state.settings.settings.tiers().flash_limit_percent;
            place_tiered(container, &stores, &rules, fewest, limit)
        } else {
            place_among(container, &stores, &rules, fewest)
        };
        let decided = decided.or_else(|error| match view.state.settings.settings.is_held() {
            true => {
                place_on_survivors(container, &stores, &rules, &view.state.removed).ok_or(error)
            }
            false => Err(error),
        });
        let decision = match decided {
            Ok(decision) => decision,
            Err(error) => return Ok(unplaceable(error)),
        };
        self.note(container, &decision);
        let copies = u8::try_from(decision.members.len()).expect("at most the replication factor");
        let command = ShardCommand::Place {
            container,
            generation,
            epoch: PlacementEpoch(1),
            members: decision.members,
            layout: Layout::Replicated { copies },
            write_quorum: rules.policy.write_quorum(),
            lost: Vec::new(),
        };
        Ok(match self.place(command).await? {
            Fared::Answer(reply) => reply,
            Fared::Lost(placement) => ShardReply::Placed { placement },
        })
    }

    /// The same for a companion, which may have been placed before and have lost its members.
    async fn place_companion(
        &self,
        (container, scheme): (ContainerId, Scheme),
        generation: Generation,
        policy: &Policy,
    ) -> Result<ShardReply, Failure> {
        let ask = move |view: &dyn crate::state::View, _| {
            let (refusal, barred) = (
                moving::refusal(view, container)?,
                query::retiring(view, container)?,
            );
            Ok((refusal, query::placement(view, container)?, barred))
        };
        let rules = self.rules(container.disk.home(), policy).await;
        let level =
            reads::local(&self.replica, |view, _| ShardMachine::feature_level(view)).await?;
        if level < LEVEL_ERASURE || rules.erasure.is_none_or(|it| it.scheme != scheme) {
            let reason = format!("its data is not to be coded with {scheme} now");
            return Ok(unplaceable(Unplaceable(reason)));
        }
        let (epoch, barred) = match reads::local(&self.replica, ask).await? {
            (Some(refusal), ..) => return Ok(ShardReply::Refused(refusal)),
            (None, Some(placement), _) if !placement.members.is_empty() => {
                // The proxy knows only its own disk's rule, and not those of the clones.
                let stores = Stores::of(&self.service.0.directory.view());
                let writable = Vec::from_iter(placement.writable().map(|member| member.store));
                return Ok(
                    match stripes::obstacle(container, &stores, &rules, &writable) {
                        Some(reason) => unplaceable(Unplaceable(reason)),
                        None => ShardReply::Placed { placement },
                    },
                );
            }
            (None, former, barred) => (former.map_or(0, |it| it.epoch.0) + 1, barred),
        };
        let _deciding = self.front.reports.deciding();
        let stores = Stores::of(&self.service.0.directory.view());
        let members = match stripes::place(container, scheme, &stores, &rules, &barred) {
            Ok(members) => members,
            Err(error) => return Ok(unplaceable(error)),
        };
        let command = ShardCommand::Place {
            container,
            generation,
            epoch: PlacementEpoch(epoch),
            members,
            layout: Layout::coded(0..scheme.width()),
            write_quorum: scheme.width(),
            lost: Vec::new(),
        };
        Ok(match self.place(command).await? {
            Fared::Answer(reply) => reply,
            Fared::Lost(placement) => ShardReply::Placed { placement },
        })
    }

    /// Replaces members that do not answer.
    pub(super) async fn substitute(&self, wish: &Substitution<'_>) -> Result<ShardReply, Failure> {
        let container = wish.container;
        let mut reply = ShardReply::Refused(ShardRefusal::NotPlaced);
        for _ in 0..ATTEMPTS {
            let ask = move |view: &dyn crate::state::View, _| {
                let refusal = moving::refusal(view, container)?;
                let placement = query::placement(view, container)?;
                Ok((refusal, placement, query::retiring(view, container)?))
            };
            let (refusal, placement, retiring) = self.read(ask).await?;
            if let Some(refusal) = refusal {
                return Ok(ShardReply::Refused(refusal));
            }
            let Some(current) = placement else {
                return Ok(ShardReply::Refused(ShardRefusal::NotPlaced));
            };
            if current.epoch > wish.known {
                return Ok(ShardReply::Placed { placement: current });
            }
            let mut rules = self.rules(container.disk, wish.policy).await;
            let _deciding = self.front.reports.deciding();
            let stores = Stores::of(&self.service.0.directory.view());
            if rules.is_tiered() {
                rules = rules.on_tier_of(&stores, current.writable().map(|member| member.store));
            }
            let decided = substitute_among(
                container,
                &stores,
                &rules,
                &current,
                wish.unavailable,
                &retiring,
            );
            let decision = match decided {
                Ok(decision) => decision,
                Err(error) => return Ok(unplaceable(error)),
            };
            self.note(container, &decision);
            let command = ShardCommand::Place {
                container,
                generation: wish.generation,
                epoch: PlacementEpoch(current.epoch.0 + 1),
                members: decision.members,
                layout: current.layout,
                write_quorum: current.write_quorum,
                lost: Vec::new(),
            };
            match self.place(command).await? {
                Fared::Answer(answer) => return Ok(answer),
                Fared::Lost(placement) => reply = ShardReply::Placed { placement },
            }
        }
        Ok(reply)
    }

    fn note(&self, container: ContainerId, decision: &Decision) {
        for note in &decision.notes {
            event!(self.service.0.env, Info, "pages", "{container}: {note}");
        }
    }

    async fn place(&self, command: ShardCommand) -> Result<Fared, Failure> {
        let _phase = self.service.0.env.phase(Phase::Placement);
        let replica = self.replica.clone();
        let mut outcomes = self.front.shard.propose(replica, vec![command]).await?;
        self.front.reports.note_placement();
        let outcome = outcomes.pop().expect("one outcome for each command");
        Ok(match outcome {
            ShardOutcome::Placed(placement) => Fared::Answer(ShardReply::Placed { placement }),
            ShardOutcome::Refused(
                ShardRefusal::StaleEpoch { current }
                | ShardRefusal::BadPlacement {
                    current: Some(current),
                    ..
                },
            ) => Fared::Lost(current),
            ShardOutcome::Refused(refusal) => Fared::Answer(ShardReply::Refused(refusal)),
            other => unreachable!("a PLACE is placed or refused, not {other:?}"),
        })
    }
}
