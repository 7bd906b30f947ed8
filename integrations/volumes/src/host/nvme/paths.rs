//! Decides which controllers a disk should have. No I/O.
//!
//! Invariant: the optimized path is never removed, nor a path only because its node is down.

use std::net::SocketAddr;

use super::fabrics::State;

/// The connected paths that a disk should have. Each takes three connections of its node, and six
/// outlast the loss of more nodes than a disk's copies do.
const PATHS: usize = 6;

/// A controller's portal and state.
pub(super) type Path = (SocketAddr, State);

/// Whether to connect to a further portal. Without an optimized path every portal is tried, since
/// another host may keep the disk at any node.
pub(super) fn is_lacking(paths: &[Path]) -> bool {
    count(paths, State::Standby) < PATHS || count(paths, State::Optimized) == 0
}

/// The portals whose controllers should be deleted. `listed` are the disk's portals in the
/// discovery log, the preferred ones first.
pub(super) fn unwanted(paths: &[Path], listed: &[SocketAddr]) -> Vec<SocketAddr> {
    let in_state = |wanted: State| {
        let paths = paths.iter().filter(move |(_, state)| *state == wanted);
        paths.map(|(portal, _)| *portal)
    };
    let rank = |portal: &SocketAddr| listed.iter().position(|one| one == portal);
    // Behind address translation the log has other addresses, and says nothing about these.
    let mut connected = in_state(State::Standby).chain(in_state(State::Optimized));
    if !connected.any(|portal| rank(&portal).is_some()) {
        return Vec::new();
    }
    let removed = in_state(State::Down).filter(|portal| rank(portal).is_none());
    let mut unwanted = Vec::from_iter(removed);
    if count(paths, State::Optimized) > 0 {
        let mut standby = Vec::from_iter(in_state(State::Standby));
        standby.sort_by_key(|portal| rank(portal).unwrap_or(usize::MAX));
        unwanted.extend(standby.into_iter().skip(PATHS - 1));
    }
    unwanted
}

/// The paths whose state is `least` or better.
fn count(paths: &[Path], least: State) -> usize {
    paths.iter().filter(|(_, state)| *state >= least).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `states` has a letter for each portal: optimized, standby or down. The log lists the portals
    /// `listed`. Returns whether a path is lacking, and the portals to disconnect from.
    fn decide(states: &str, listed: std::ops::Range<u16>) -> (bool, Vec<u16>) {
        let portal = |port| SocketAddr::from(([10, 0, 0, 1], port));
        let state = |letter| match letter {
            'o' => State::Optimized,
            's' => State::Standby,
            _ => State::Down,
        };
        let paths = Vec::from_iter((0..99).map(portal).zip(states.chars().map(state)));
        let unwanted = unwanted(&paths, &Vec::from_iter(listed.map(portal)));
        let ports = unwanted.iter().map(SocketAddr::port);
        (is_lacking(&paths), ports.collect())
    }

    #[test]
    fn a_path_that_is_down_stays_until_its_portal_is_removed() {
        assert_eq!(decide("osd", 0..3), (true, vec![]));
        assert_eq!(decide("osd", 0..2), (true, vec![2]));
        assert_eq!(decide("oss", 0..2), (true, vec![]));
    }

    #[test]
    fn a_log_without_a_connected_portal_removes_nothing() {
        assert_eq!(decide("osd", 0..0), (true, vec![]));
        assert_eq!(decide("osd", 7..9), (true, vec![]));
    }

    #[test]
    fn a_large_cluster_gives_six_paths_that_include_the_holder() {
        assert_eq!(decide("osssss", 0..20), (false, vec![]));
        assert_eq!(decide("ossssd", 0..20), (true, vec![]));
        assert_eq!(decide("sssssss", 0..20), (true, vec![]));
        assert_eq!(decide("ssssssso", 0..20), (false, vec![5, 6]));
    }
}
