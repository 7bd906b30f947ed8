//! Where a plan's nodes stand: in the named sites and racks of a [`Layout`], or else in turns over numbered ones.
//!
//! Invariant: a plan with a layout has one place for each node, and its `racks` and `data_centres` count those places.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Plan;
use crate::world::{DiskIndex, NodeIndex, SiteLatency};

/// Named sites and racks of any size.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Layout {
    /// The place of each node, in the order of their numbers.
    pub places: Vec<Place>,
    /// The pairs of sites that have a latency of their own.
    #[serde(default)]
    pub latencies: Vec<SiteLatency>,
}

/// Where one node stands.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Place {
    /// Its data centre.
    pub site: String,
    /// Its rack within that site.
    pub rack: String,
}

impl Plan {
    /// Gives the plan the nodes of `layout`.
    pub(crate) fn set_layout(&mut self, layout: Layout) {
        let count = |count: usize| u16::try_from(count).expect("a layout has few nodes");
        let places = &layout.places;
        self.nodes = count(places.len());
        self.racks = count(BTreeSet::from_iter(places).len());
        self.data_centres = count(BTreeSet::from_iter(places.iter().map(|it| &it.site)).len());
        self.layout = Some(layout);
    }

    /// Gives each node the place of the first former node whose new number, by `home`, is its own.
    pub(crate) fn renumber_layout(&mut self, home: impl Fn(NodeIndex) -> Option<NodeIndex>) {
        let Some(mut layout) = self.layout.take() else {
            return;
        };
        let place = |node| {
            let mut former = (0..).map(NodeIndex).zip(&layout.places);
            let found = former.find(|(former, _)| home(*former) == Some(node));
            found.map_or(&layout.places[0], |(_, place)| place).clone()
        };
        layout.places = (0..self.nodes).map(NodeIndex).map(place).collect();
        self.set_layout(layout);
    }

    /// Makes all places as far apart as usual.
    pub(crate) fn use_usual_latencies(&mut self) {
        self.latency = None;
        if let Some(layout) = &mut self.layout {
            layout.latencies.clear();
        }
    }

    /// The pairs of sites that have a latency of their own.
    pub(crate) fn site_latencies(&self) -> &[SiteLatency] {
        self.layout.as_ref().map_or(&[], |layout| &layout.latencies)
    }

    /// Where a node stands.
    pub(crate) fn place(&self, node: NodeIndex) -> Place {
        match &self.layout {
            Some(layout) => layout.places[node.position()].clone(),
            None => Place {
                site: data_centre_name(self.site_number(node)),
                rack: format!("rack-{}", self.rack_number(node)),
            },
        }
    }

    /// A number that exactly the nodes of one rack share.
    pub(crate) fn rack_number(&self, node: NodeIndex) -> u16 {
        let first = self.first_alike(node, |one, other| one == other);
        first.unwrap_or_else(|| self.ground().rack(node))
    }

    /// A number that exactly the nodes of one site share.
    pub(crate) fn site_number(&self, node: NodeIndex) -> u16 {
        let first = self.first_alike(node, |one, other| one.site == other.site);
        first.unwrap_or_else(|| self.ground().data_centre(node))
    }

    /// The first node of the layout, if there is one, whose place is like that of `node`.
    fn first_alike(&self, node: NodeIndex, are_alike: fn(&Place, &Place) -> bool) -> Option<u16> {
        let places = &self.layout.as_ref()?.places;
        let mut numbered = (0..).zip(places);
        let (first, _) = numbered.find(|(_, place)| are_alike(place, &places[node.position()]))?;
        Some(first)
    }
}

/// Where the pool of a disk lies.
pub(crate) fn pool_directory(disk: DiskIndex) -> String {
    format!("pool-{}", disk.0)
}

/// What the data centre of this number is called.
pub(super) fn data_centre_name(number: u16) -> String {
    format!("dc-{number}")
}
