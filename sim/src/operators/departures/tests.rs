//! Tests that the trials take place.

use std::time::Duration;

use super::*;
use crate::plan::Plan;
use crate::run::run_plan;
use crate::world::Recording;

#[test]
fn a_node_stops_once_no_voter_lags_and_the_removal_of_dead_nodes_is_asked_for() {
    let wanted = [Trial::Maintenance(Beside::LaggingVoter), Trial::DeadNodes];
    let plan = Plan {
        seed: (0..1_000).find(|seed| draw(*seed) == wanted).unwrap(),
        nodes: 5,
        pause: Duration::from_millis(200),
        wide_draws: true,
        ..Plan::plain()
    };
    let report = run_plan(&plan, Recording::Logs, false);
    assert_eq!(report.verdict, Ok(()));
    let mut lines = report.recorded.iter().map(|event| &event.text);
    for step in [
        "the first disk of node",
        "may not stop",
        "was granted a maintenance",
        "and everything was read",
        "is up and not drained",
    ] {
        assert!(lines.any(|text| text.contains(step)), "{step}");
    }
}
