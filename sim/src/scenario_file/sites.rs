//! The sites and racks of a scenario file, and the nodes that a name such as `site b` stands for.
//!
//! Invariant: nodes are numbered from 0 in the order in which the file lists their racks.

use std::collections::BTreeSet;
use std::time::Duration;

use toml::Spanned;

use super::document::{self, Document, Site};
use super::{Mistake, number};
use crate::plan::{Layout, Place, Plan};
use crate::tape::NODES_MAX;
use crate::world::{Latency, NodeIndex, SiteLatency};

/// Names label the rows of a timeline.
const NAME_CHARACTERS_MAX: usize = 40;
/// About half way round the earth.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(300);
/// A message is late by up to one part in so many of the latency.
const JITTER_SHARE: u64 = 10;

pub(super) fn layout(document: &Document) -> Result<Layout, Mistake> {
    let mut places: Vec<Place> = Vec::new();
    for site in &document.sites {
        let name = checked_name(site.name.get_ref(), &site.name)?;
        if places.iter().any(|place| is_named(&place.site, name)) {
            return Err(Mistake::at(
                &site.name,
                format!("there is a site {name} already"),
            ));
        }
        for (rack, nodes) in racks(site)? {
            let place = Place {
                site: name.to_owned(),
                rack: checked_name(rack, nodes)?.to_owned(),
            };
            if (places.iter()).any(|it| it.site == name && is_named(&it.rack, &place.rack)) {
                return Err(Mistake::at(
                    nodes,
                    format!("site {name} has a rack {rack} already"),
                ));
            }
            let count = number("nodes", Some(nodes), 1, [1, NODES_MAX])?;
            places.extend(std::iter::repeat_n(place, count.into()));
            if places.len() > usize::from(NODES_MAX) {
                return Err(Mistake::at(
                    nodes,
                    format!("a cluster has at most {NODES_MAX} nodes"),
                ));
            }
        }
    }
    if places.is_empty() {
        let reason = "the file has no [[site]], so the cluster has no nodes".into();
        return Err(Mistake {
            offset: None,
            reason,
        });
    }
    let mut layout = Layout {
        places,
        latencies: Vec::new(),
    };
    for latency in &document.latencies {
        layout.latencies.push(site_latency(&layout, latency)?);
    }
    Ok(layout)
}

/// The racks of a site with their numbers of nodes, in the order of the file.
fn racks(site: &Site) -> Result<Vec<(&String, &Spanned<i64>)>, Mistake> {
    let mut racks = Vec::from_iter(&site.racks);
    racks.sort_by_key(|(_, nodes)| nodes.span().start);
    match (&site.nodes, racks.is_empty()) {
        (Some(nodes), true) => Ok(vec![(site.name.get_ref(), nodes)]),
        (None, false) => Ok(racks),
        _ => Err(Mistake::at(
            &site.name,
            "a site needs either `nodes = 3` or `racks = { r1 = 2, r2 = 1 }`",
        )),
    }
}

fn checked_name<'a, T>(name: &'a str, position: &Spanned<T>) -> Result<&'a str, Mistake> {
    let (name, most) = (name.trim(), NAME_CHARACTERS_MAX);
    let is_plain = |it: char| it.is_alphanumeric() || "-_. ".contains(it);
    if (1..=most).contains(&name.chars().count()) && name.chars().all(is_plain) {
        return Ok(name);
    }
    let reason = format!(
        "{name:?} is no name: use 1 to {most} letters, digits, spaces, `-`, `_` or `.`, in UTF-8"
    );
    Err(Mistake::at(position, reason))
}

fn is_named(name: &str, written: &str) -> bool {
    name.to_lowercase() == written.trim().to_lowercase()
}

fn listed(names: impl Iterator<Item = String>) -> String {
    Vec::from_iter(BTreeSet::from_iter(names)).join(", ")
}

fn site_named<'a>(places: &'a [Place], name: &str) -> Result<&'a str, String> {
    let found = places.iter().find(|place| is_named(&place.site, name));
    found.map(|place| place.site.as_str()).ok_or_else(|| {
        let sites = listed(places.iter().map(|place| place.site.clone()));
        format!("there is no site {name:?}; the sites are {sites}")
    })
}

/// The rack `RACK` or `SITE/RACK`.
fn rack_named<'a>(places: &'a [Place], name: &str) -> Result<&'a Place, String> {
    let fits = |place: &&Place| match name.split_once('/') {
        Some((site, rack)) => is_named(&place.site, site) && is_named(&place.rack, rack),
        None => is_named(&place.rack, name),
    };
    let full = |place: &Place| format!("{}/{}", place.site, place.rack);
    let found = BTreeSet::from_iter(places.iter().filter(fits));
    match Vec::from_iter(found)[..] {
        [place] => Ok(place),
        [] => {
            let racks = listed(places.iter().map(full));
            Err(format!("there is no rack {name:?}; the racks are {racks}"))
        }
        ref several => {
            let racks = listed(several.iter().copied().map(full));
            Err(format!(
                "several sites have a rack {name}: name one of {racks}"
            ))
        }
    }
}

fn site_latency(layout: &Layout, given: &document::Latency) -> Result<SiteLatency, Mistake> {
    let wrong = |reason: String| Mistake::at(&given.between, reason);
    let names = given.between.get_ref().iter();
    let sites = names.map(|name| site_named(&layout.places, name).map_err(wrong));
    let (one, other) = match sites.collect::<Result<Vec<_>, _>>()?[..] {
        [one, other] if one != other => (one, other),
        _ => return Err(wrong("`between` names two different sites".into())),
    };
    if layout.latencies.iter().any(|it| it.connects(one, other)) {
        return Err(wrong(format!("{one} and {other} have a latency already")));
    }
    let round_trip = *given.round_trip.get_ref();
    if round_trip.0 > ROUND_TRIP_MAX {
        let reason =
            format!("`round_trip` is at most {ROUND_TRIP_MAX:?}; use a `slow-link` fault for more");
        return Err(Mistake::at(&given.round_trip, reason));
    }
    let minimum_ns = round_trip.nanoseconds() / 2;
    Ok(SiteLatency {
        between: [one.to_owned(), other.to_owned()],
        latency: Latency {
            minimum_ns,
            jitter_ns: minimum_ns / JITTER_SHARE,
        },
    })
}

/// The nodes of `node 3`, `rack r1`, `site b`, `all`, or several of these with commas between them.
pub(super) fn nodes(plan: &Plan, written: &Spanned<String>) -> Result<Vec<NodeIndex>, Mistake> {
    let mut nodes = BTreeSet::new();
    for part in written.get_ref().split(',') {
        nodes.extend(nodes_named(plan, part).map_err(|reason| Mistake::at(written, reason))?);
    }
    Ok(Vec::from_iter(nodes))
}

/// The node `node 3`, which may also be written `node-3` or `#3`, as logs and failures do.
pub(super) fn node_named(plan: &Plan, name: &str) -> Result<NodeIndex, String> {
    let (name, last) = (name.trim().to_lowercase(), plan.nodes - 1);
    let number = name.strip_prefix("node").or(name.strip_prefix('#'));
    let number = number.and_then(|it| it.trim_start_matches([' ', '-', '#']).parse().ok());
    let known = number.filter(|number| *number <= last).map(NodeIndex);
    known.ok_or_else(|| format!("{name:?} is no node; the nodes are \"node 0\" to \"node {last}\""))
}

fn nodes_named(plan: &Plan, name: &str) -> Result<Vec<NodeIndex>, String> {
    let (name, all) = (name.trim(), (0..plan.nodes).map(NodeIndex));
    let places = Vec::from_iter(all.clone().map(|node| plan.place(node)));
    let (word, rest) = name.split_once(' ').unwrap_or((name, ""));
    match word.to_lowercase().as_str() {
        "all" if rest.is_empty() => Ok(all.collect()),
        "site" => {
            let site = site_named(&places, rest)?;
            Ok(all
                .filter(|it| places[it.position()].site == site)
                .collect())
        }
        "rack" => {
            let rack = rack_named(&places, rest)?;
            Ok(all.filter(|it| places[it.position()] == *rack).collect())
        }
        word if word.starts_with("node") || word.starts_with('#') => {
            Ok(vec![node_named(plan, name)?])
        }
        _ => Err(format!(
            "{name:?} is no target: write \"node 3\", \"rack NAME\", \"site NAME\" or \"all\""
        )),
    }
}
