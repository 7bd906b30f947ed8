//! The rack preference of the rule `agnostic`: copies go to different racks as far as that costs
//! no capacity (docs/protocol/pages.md, *Placement rules*).
//!
//! Of the copies that the plain rendezvous hash gives a data centre, each node's *share* follows its
//! capacity. A rack gets the sum of its nodes' shares, rounded down or up at random so that the mean
//! is kept. The random draws reuse the rendezvous scores, so most copies stay where the plain hash
//! has them.
//!
//! Invariants: each data centre and each kind of pool gets as many copies as by the plain hash; fill
//! levels play no part, so the choice does not change while the cluster fills.
//! Does not: exclude a store. The preference only orders stores that are otherwise equally suitable.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, NodeId};
use hedgerow_protocol::{LOG_INDEX, Location};

use super::{Candidate, Rules, Store, pick};

/// Above the rounding error of a sum of shares, and below any share that matters.
const EPSILON: f64 = 1e-9;

/// What a container's preferred placement has at one store and around it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Preference {
    is_chosen: bool,
    rack_copies: usize,
    site_copies: usize,
}

/// How far a store is from the preferred placement, beside the other copies: the lower, the better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Deviation {
    overfills_site: bool,
    overfills_rack: bool,
    is_unchosen: bool,
    copies_in_rack: usize,
}

impl Candidate<'_> {
    /// The same for all stores of a container that has no preference.
    pub(crate) fn deviation(&self, others: &[&Store]) -> Deviation {
        let Some(preference) = self.preference else {
            return Deviation::default();
        };
        let others = others.iter().copied();
        let (in_site, in_rack) = copies_around(&self.store.location, others);
        Deviation {
            overfills_site: in_site >= preference.site_copies,
            overfills_rack: in_rack >= preference.rack_copies,
            is_unchosen: !preference.is_chosen,
            copies_in_rack: in_rack,
        }
    }
}

/// How many of `copies` are in the data centre, and in the rack, of `place`.
fn copies_around<'a>(place: &Location, copies: impl Iterator<Item = &'a Store>) -> (usize, usize) {
    let in_site = copies.filter(|it| it.location.data_centre == place.data_centre);
    in_site.fold((0, 0), |(site, rack), it| {
        (site + 1, rack + usize::from(it.location.rack == place.rack))
    })
}

/// Whether racks make a difference: one data centre has several, and two nodes share one of those.
pub(super) fn matter<'a>(stores: impl Iterator<Item = &'a Store>) -> bool {
    let mut sites = BTreeMap::<&str, (BTreeSet<&str>, BTreeSet<NodeId>)>::new();
    for store in stores {
        let (racks, nodes) = sites.entry(&store.location.data_centre).or_default();
        racks.insert(&store.location.rack);
        nodes.insert(store.node);
    }
    (sites.values()).any(|(racks, nodes)| (2..nodes.len()).contains(&racks.len()))
}

/// Gives every candidate of `container` its [`Preference`].
pub(super) fn prefer(container: ContainerId, pool: &mut [Candidate<'_>], rules: &Rules) {
    let chosen = preferred(container, pool, rules);
    for candidate in pool {
        let store = candidate.store;
        let (site_copies, rack_copies) = copies_around(&store.location, chosen.iter().copied());
        candidate.preference = Some(Preference {
            is_chosen: chosen.iter().any(|it| it.id == store.id),
            rack_copies,
            site_copies,
        });
    }
}

/// The stores of the plain hash, chosen again within each data centre and kind of pool.
fn preferred<'a>(container: ContainerId, pool: &[Candidate<'a>], rules: &Rules) -> Vec<&'a Store> {
    let mut staying = Vec::from_iter(pool.iter().copied().filter(|it| it.store.stays()));
    // A node competes only with its pools of the right kind, if it has any.
    let fitting = staying.iter().filter(|it| rules.has_residence(it.store));
    let fitting = BTreeSet::from_iter(fitting.map(|it| it.store.node));
    staying.retain(|it| rules.has_residence(it.store) || !fitting.contains(&it.store.node));
    staying.sort_by(|a, b| b.score.total_cmp(&a.score));

    let group_of = |store: &'a Store| (&store.location.data_centre, rules.has_residence(store));
    let copies = usize::from(rules.policy.replication_factor);
    let mut groups = BTreeMap::<_, Vec<&Store>>::new();
    for store in pick(staying.clone(), rules, Vec::new(), copies, |_| ()) {
        groups.entry(group_of(store)).or_default().push(store);
    }
    let mut chosen = Vec::new();
    for (group, plain) in groups {
        let mut members = staying.clone();
        members.retain(|it| group_of(it.store) == group);
        if plain.len() >= 2 && matter(members.iter().map(|it| it.store)) {
            let racks = racks_of(&members, plain.len());
            chosen.extend(spread(container, &racks, plain.len()));
        } else {
            chosen.extend(plain);
        }
    }
    chosen
}

/// A node in the race for one container.
#[derive(Debug, Clone, Copy)]
struct Entrant<'a> {
    /// Its store with the best score.
    store: &'a Store,
    /// That score negated: an exponential variate with the rate `weight`.
    time: f64,
    weight: f64,
    /// The probability with which it is to get a copy.
    share: f64,
}

/// The nodes of one rack, by rising time.
type Rack<'a> = Vec<Entrant<'a>>;

fn real(count: usize) -> f64 {
    u32::try_from(count).expect("a number of nodes").into()
}

/// The racks of `members`, by the time of their first node. `members` are sorted by falling score.
fn racks_of<'a>(members: &[Candidate<'a>], copies: usize) -> Vec<Rack<'a>> {
    let mut weights = BTreeMap::<NodeId, f64>::new();
    for Candidate { store, .. } in members {
        *weights.entry(store.node).or_default() += store.weight();
    }
    let share_per_weight = share_per_weight(weights.values().copied().collect(), copies);
    let mut racks = BTreeMap::<&str, Rack<'a>>::new();
    for &Candidate { store, score, .. } in members {
        if let Some(weight) = weights.remove(&store.node) {
            let rack = racks.entry(&store.location.rack).or_default();
            rack.push(Entrant {
                store,
                time: -score,
                weight,
                share: (weight * share_per_weight).min(1.0),
            });
        }
    }
    let mut racks = Vec::from_iter(racks.into_values());
    racks.sort_by(|a, b| a[0].time.total_cmp(&b[0].time));
    racks
}

/// The factor at which the nodes' shares add up to `copies`, if no node gets more than one copy.
fn share_per_weight(mut weights: Vec<f64>, mut copies: usize) -> f64 {
    weights.sort_by(|a, b| b.total_cmp(a));
    let mut total: f64 = weights.iter().sum();
    for weight in weights {
        if weight * real(copies) <= total {
            break;
        }
        total -= weight;
        copies -= 1;
    }
    real(copies) / total
}

fn share_of(rack: &[Entrant<'_>]) -> f64 {
    rack.iter().map(|node| node.share).sum()
}

/// The rack's share as whole copies, and the probability of one more.
fn split_share(rack: &[Entrant<'_>]) -> (usize, f64) {
    let share = share_of(rack);
    let whole = (1..=rack.len()).filter(|count| real(*count) <= share + EPSILON);
    let whole = whole.count();
    (whole, (share - real(whole)).max(0.0))
}

fn spread<'a>(container: ContainerId, racks: &[Rack<'a>], copies: usize) -> Vec<&'a Store> {
    // A whole disk waits for its write log, and a log takes little space. So wherever the data
    // survives the loss of any rack, no rack gets a write quorum of the log.
    let is_log_apart = container.index == LOG_INDEX
        && racks.len() >= copies
        && (racks.iter()).all(|rack| share_of(rack) <= real(copies - 1) + EPSILON);
    if is_log_apart || active(Mutant::RackPreferenceIgnoresCapacity) && racks.len() >= copies {
        return racks[..copies].iter().map(|rack| rack[0].store).collect();
    }
    let counts = copies_by_rack(racks, copies);
    let chosen = racks.iter().zip(counts);
    chosen
        .flat_map(|(rack, count)| within_rack(rack, count))
        .collect()
}

/// Rounds each rack's share down or up, so that the counts add up to `copies`.
fn copies_by_rack(racks: &[Rack<'_>], copies: usize) -> Vec<usize> {
    let (mut counts, mut lots) = (Vec::new(), Vec::new());
    for (at, rack) in racks.iter().enumerate() {
        let (whole, probability) = split_share(rack);
        counts.push(whole);
        let (sure, others) = rack.split_at(whole);
        if let Some(next) = others.first().filter(|_| probability > EPSILON) {
            // The wait for the rack's next node is exponential too, at the rate of the nodes left.
            let wait = next.time - sure.last().map_or(0.0, |node| node.time);
            let rate: f64 = others.iter().map(|node| node.weight).sum();
            lots.push(Lot {
                prize: at,
                probability,
                clock: wait * rate,
            });
        }
    }
    for at in draw(lots, copies - counts.iter().sum::<usize>()) {
        counts[at] += 1;
    }
    counts
}

/// The stores for the `count` copies that `rack` gets this time.
fn within_rack<'a>(rack: &[Entrant<'a>], count: usize) -> Vec<&'a Store> {
    // The difference from the rack's share is divided among its nodes so that each node keeps its
    // share in the mean, and no probability leaves the range from 0 to 1.
    let (fraction, difference) = (split_share(rack).1, real(count) - share_of(rack));
    let slack =
        |node: &Entrant<'_>| (node.share * (1.0 - fraction)).min((1.0 - node.share) * fraction);
    let total_slack = rack.iter().map(slack).sum::<f64>().max(EPSILON);
    let lots = rack.iter().map(|node| Lot {
        prize: node.store,
        probability: node.share + difference * slack(node) / total_slack,
        clock: node.time * node.weight,
    });
    draw(lots.collect(), count)
}

struct Lot<T> {
    prize: T,
    probability: f64,
    /// An exponential variate with the rate 1.
    clock: f64,
}

/// Draws `count` lots, each with its probability; the probabilities add up to `count`.
///
/// This is Brewer's method of sampling without replacement. Each round is a race: the clocks run
/// down at Brewer's weights, and the first to reach zero wins. The others keep what is left.
fn draw<T>(mut lots: Vec<Lot<T>>, count: usize) -> Vec<T> {
    let mut prizes = Vec::new();
    for left in (1..=count).rev() {
        let total: f64 = lots.iter().map(|lot| lot.probability).sum();
        let rate = |lot: &Lot<T>| {
            let own = lot.probability.max(EPSILON);
            own * (total - own).max(EPSILON) / (total - own * real(left)).max(EPSILON)
        };
        let times = lots.iter().map(|lot| lot.clock / rate(lot)).enumerate();
        let first = times.min_by(|(_, a), (_, b)| a.total_cmp(b));
        let (winner, time) = first.expect("no probability is above 1, so there are enough lots");
        prizes.push(lots.remove(winner).prize);
        for lot in &mut lots {
            lot.clock -= time * rate(lot);
        }
    }
    prizes
}

#[cfg(test)]
#[path = "racks_tests.rs"]
mod tests;
