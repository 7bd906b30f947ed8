//! [`Term`]: the generation and writer id of an attachment between two snapshots.
//!
//! Invariant: the term changes only during a pause, when no write or move has a sequence. Whoever
//! holds a range lock or an open move therefore sees one term throughout. Only for a shared attachment
//! the generation also rises within a term (`shared`).

use std::ops::Range;
use std::sync::Arc;

use hedgerow_env::{Generation, WriterId};
use hedgerow_protocol::{
    DiskRecord, DomainId, Grant, HistoryQuery, LayerView, Lineage, MapView, ProxySession,
    Retention, RootOutcome, ShardRequest, SnapshotOutcome, takes_fills,
};

use super::DiskLease;
use crate::container::Container;
use crate::error::IoError;

/// What one grant of the root gave.
#[derive(Debug, Clone)]
pub(crate) struct Term {
    pub(crate) generation: Generation,
    pub(crate) writer: WriterId,
    /// Those that `generation` admits: on a clustered disk, the other holders' too.
    pub(crate) writers: Vec<WriterId>,
    /// `None` for a disk that never had a snapshot or a parent.
    pub(crate) lineage: Option<Arc<Lineage>>,
    /// Of a deduplicating disk; the same in every term.
    pub(crate) domain: Option<DomainId>,
    /// Whether an import or a restore could still write when this was granted.
    pub(crate) takes_fills: bool,
}

impl Term {
    pub(crate) fn new(grant: &Grant, lineage: Option<Lineage>) -> Self {
        let domain = lineage.as_ref().and_then(Lineage::dedup_domain);
        // A deduplicating disk is granted a lineage even if that only carries its domain.
        let has_history = |lineage: &Lineage| {
            lineage.retention != Retention::default()
                || !lineage.ancestors.is_empty()
                || lineage.standby().is_some()
        };
        let lineage = lineage.filter(|lineage| domain.is_none() || has_history(lineage));
        let holders = grant.disk.attachments.iter().map(|held| held.writer);
        let is_peer = |writer: &WriterId| grant.disk.policy.clustered && *writer != grant.writer;
        Self {
            writers: holders.filter(is_peer).chain([grant.writer]).collect(),
            domain: domain.map(DomainId),
            generation: grant.disk.generation,
            writer: grant.writer,
            takes_fills: takes_fills(&grant.disk.description),
            lineage: lineage.map(Arc::new),
        }
    }

    /// Goes on to the generation of `record`, if that is newer and admits this writer.
    pub(super) fn follow(&mut self, record: &DiskRecord, session: ProxySession) -> Standing {
        if record.generation <= self.generation {
            return Standing::Admitted;
        }
        let holders = record.attachments.iter();
        match holders.clone().find(|held| held.session == session) {
            None => Standing::Removed,
            Some(own) if own.writer != self.writer => Standing::Renewing,
            Some(_) => {
                self.generation = record.generation;
                self.writers = holders.map(|held| held.writer).collect();
                Standing::Admitted
            }
        }
    }
}

/// What a disk's record says of one holder's term.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Standing {
    Admitted,
    /// Its session has a later writer: the grant of the next term is on its way.
    Renewing,
    Removed,
}

/// The grant in an answer of the root, with or without a lineage.
pub(crate) fn grant_of(outcome: &RootOutcome) -> Option<(Grant, Option<Lineage>)> {
    match outcome {
        RootOutcome::Granted(grant) => Some((grant.clone(), None)),
        RootOutcome::Snapshots(SnapshotOutcome::Granted(grant, lineage)) => {
            Some((Grant::clone(grant), Some(lineage.clone())))
        }
        _ => None,
    }
}

impl DiskLease {
    pub(crate) fn term(&self) -> Term {
        self.state.with_term(|term| term.clone())
    }

    pub(crate) fn generation(&self) -> Generation {
        self.state.with_term(|term| term.generation)
    }

    pub(crate) fn writer(&self) -> WriterId {
        self.state.with_term(|term| term.writer)
    }

    pub(crate) fn lineage(&self) -> Option<Arc<Lineage>> {
        self.state.with_term(|term| term.lineage.clone())
    }

    /// Only a clone looks through views: a disk's own snapshots cost its reads nothing.
    pub(crate) fn look_up_request(
        &self,
        container: &Container,
        range: &Range<u32>,
    ) -> ShardRequest {
        let (container, chain) = (container.id, self.chain());
        let (first_block, blocks) = (range.start, range.end - range.start);
        if chain.len() == 1 {
            return ShardRequest::Lookup {
                container,
                layers: self.record.layers.clone(),
                first_block,
                blocks,
            };
        }
        ShardRequest::History(HistoryQuery::Lookup {
            container,
            chain,
            first_block,
            blocks,
        })
    }

    /// Whether `view` may be used. One of a newer generation may show a revert that is half done.
    pub(crate) fn is_current(&self, view: &MapView) -> Result<bool, IoError> {
        let Some(newer) = view.generation.filter(|seen| *seen > self.generation()) else {
            return Ok(true);
        };
        self.overtaken(newer, "the container is fenced under a newer generation")?;
        Ok(false)
    }

    /// The views that a read looks through: the disk's own layer, then its ancestors.
    pub(crate) fn chain(&self) -> Vec<LayerView> {
        let mut chain = vec![LayerView {
            disk: self.record.disk,
            layer: self.layer(),
            watermark: None,
        }];
        if let Some(lineage) = self.lineage() {
            chain.extend(&lineage.ancestors);
        }
        chain
    }
}
