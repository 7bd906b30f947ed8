//! [`StripeRead`]: which members to ask for some units of a coded blob, and what their answers amount to.
//!
//! Invariants: a healthy read asks only for the units that it wants; a degraded one asks for k units of
//! each affected row, those among them; no member is asked for a row twice; a doubtful member is asked only
//! when the others do not suffice.

use std::collections::BTreeMap;

use bytes::Bytes;
use hedgerow_env::Scheme;
use hedgerow_protocol::{Digest, UnitRecord};

use crate::fragments::cut;
use crate::row::{Unit, locate, recover};

/// A member that may have a fragment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Source {
    position: usize,
    is_doubtful: bool,
}

impl Source {
    /// The member at `position`. It `is_doubtful` if it seems to be down, or to lack the blob.
    #[must_use]
    pub fn new(position: u8, is_doubtful: bool) -> Self {
        let position = position.into();
        Self {
            position,
            is_doubtful,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Unsent,
    InFlight,
    Ended,
}

/// A row with units that are still wanted.
#[derive(Debug)]
struct Row {
    wanted: Vec<(u16, Digest)>,
    /// By position.
    known: Vec<Option<Unit>>,
    /// By source.
    requests: Vec<Request>,
}

impl Row {
    /// The sources to ask now.
    fn plan(&self, scheme: Scheme, sources: &[Source]) -> Vec<usize> {
        let with = |request| (0..sources.len()).filter(move |at| self.requests[*at] == request);
        let reliable = |request| with(request).filter(|at| !sources[*at].is_doubtful);
        let mut covered = Vec::from_iter(self.known.iter().map(Option::is_some));
        reliable(Request::InFlight).for_each(|at| covered[sources[at].position] = true);
        let wanted = Vec::from_iter(
            self.wanted
                .iter()
                .map(|it| usize::from(locate(scheme, it.0).0)),
        );
        let suffices = |covered: &[bool]| {
            wanted.iter().all(|position| covered[*position])
                || covered.iter().filter(|it| **it).count() >= scheme.data().into()
        };
        let mut candidates = Vec::from_iter(reliable(Request::Unsent));
        candidates.sort_by_key(|at| !wanted.contains(&sources[*at].position));
        candidates.retain(|at| {
            !suffices(&covered) && !std::mem::replace(&mut covered[sources[*at].position], true)
        });
        // With enough units and nothing to wait for, some of them were wrong.
        let is_hopeful = !candidates.is_empty() || reliable(Request::InFlight).next().is_some();
        match suffices(&covered) && is_hopeful {
            true => candidates,
            false => with(Request::Unsent).collect(),
        }
    }
}

/// One read of a coded blob. Sources are known by their index.
#[derive(Debug)]
pub struct StripeRead {
    scheme: Scheme,
    sources: Vec<Source>,
    rows: BTreeMap<u16, Row>,
    found: BTreeMap<u16, Unit>,
    has_decoded: bool,
}

impl StripeRead {
    /// A read of the `wanted` units from `sources`, the best of which come first.
    ///
    /// # Panics
    /// If the scheme lacks the position of a source.
    #[must_use]
    pub fn new(scheme: Scheme, wanted: &[(u16, Digest)], sources: Vec<Source>) -> Self {
        assert!(sources.iter().all(|it| it.position < scheme.width().into()));
        let mut rows = BTreeMap::new();
        for unit in wanted {
            let row = rows.entry(locate(scheme, unit.0).1).or_insert_with(|| Row {
                wanted: Vec::new(),
                known: vec![None; scheme.width().into()],
                requests: vec![Request::Unsent; sources.len()],
            });
            row.wanted.push(*unit);
        }
        Self {
            scheme,
            sources,
            rows,
            found: BTreeMap::new(),
            has_decoded: false,
        }
    }

    /// The rows to ask each source for now. Each request ends with [`StripeRead::answered`] or
    /// [`StripeRead::failed`]. With none here and none in flight, the read has failed.
    pub fn requests(&mut self) -> BTreeMap<usize, Vec<u16>> {
        let mut requests = BTreeMap::<usize, Vec<u16>>::new();
        for (number, row) in &mut self.rows {
            for source in row.plan(self.scheme, &self.sources) {
                row.requests[source] = Request::InFlight;
                requests.entry(source).or_default().push(*number);
            }
        }
        requests
    }

    /// The requests in flight are slow: the read stops counting on them.
    pub fn hedge(&mut self) {
        for row in self.rows.values() {
            for (source, request) in self.sources.iter_mut().zip(&row.requests) {
                source.is_doubtful |= *request == Request::InFlight;
            }
        }
    }

    /// `source` did not deliver `rows`.
    pub fn failed(&mut self, source: usize, rows: &[u16]) {
        self.answered(source, rows, &[], Bytes::new());
    }

    /// Takes in the answer of `source` for `rows`. False if some of it is damaged.
    pub fn answered(
        &mut self,
        source: usize,
        rows: &[u16],
        records: &[UnitRecord],
        payload: Bytes,
    ) -> bool {
        let (scheme, position) = (self.scheme, self.sources[source].position);
        let (mut units, mut is_intact) = (cut(records, payload).into_iter(), true);
        for number in rows {
            let unit = units
                .next()
                .filter(|it| it.0.digest_of(&it.1) == it.0.digest);
            is_intact &= unit.is_some();
            let Some(row) = self.rows.get_mut(number) else {
                continue;
            };
            row.requests[source] = Request::Ended;
            row.known[position] = unit.or(row.known[position].take());
            row.wanted.retain(|(unit, digest)| {
                let (home, _) = locate(scheme, *unit);
                let Some(found) = recover(scheme, &row.known, (home, *digest)) else {
                    return true;
                };
                self.has_decoded |= usize::from(home) != position;
                self.found.insert(*unit, found);
                false
            });
        }
        self.rows.retain(|_, row| !row.wanted.is_empty());
        self.sources[source].is_doubtful |= !is_intact;
        is_intact
    }

    /// The wanted units by number, once all are there.
    #[must_use]
    pub fn units(&self) -> Option<&BTreeMap<u16, Unit>> {
        self.rows.is_empty().then_some(&self.found)
    }

    /// The wanted unit `number`, if it is there, whatever has become of the others.
    #[must_use]
    pub fn unit(&self, number: u16) -> Option<&Unit> {
        self.found.get(&number)
    }

    /// Whether some unit came from parity.
    #[must_use]
    pub fn has_decoded(&self) -> bool {
        self.has_decoded
    }
}
