//! Scenario files compile to the plans that they describe, and each mistake is named with its line.

use std::time::Duration;

use crate::run::run_plan;
use crate::shrink::Edit;
use crate::world::{Crash, FaultAction, NodeIndex, NodeSpec, Recording, WorldConfig, run_in_world};

use super::time::Time;
use super::*;

/// Nodes 0 to 2 are in site a, 3 and 4 in site b. It has six lines.
const SITES: &str = r#"[[site]]
name = "a"
racks = { z = 2, r1 = 1 }
[[site]]
name = "b"
racks = { r1 = 2 }
"#;
const EXAMPLE: &str =
    include_str!("../../../docs/examples/scenarios/power-loss-during-rebuild.toml");

fn parse(rest: &str) -> Result<ScenarioFile, ScenarioError> {
    ScenarioFile::parse(format!("{SITES}{}", rest.replace("; ", "\n")).as_bytes())
}

fn plan(rest: &str) -> Plan {
    parse(rest).unwrap().plan(0)
}

#[test]
fn the_manual_shows_the_example_that_ci_runs() {
    assert!(include_str!("../../../docs/simulation/scenarios.md").contains(EXAMPLE));
}

#[test]
fn a_target_stands_for_its_nodes_in_the_order_of_the_file() {
    for (target, expected) in [
        ("site b", &[3, 4][..]),
        ("Rack Z", &[0, 1]),
        ("rack a/r1", &[2]),
        ("node-4, #1, node 4", &[1, 4]),
        ("all", &[0, 1, 2, 3, 4]),
    ] {
        let mut plan = plan(&format!(
            "[[fault]]; kind = 'kill'; at = '1s'; target = '{target}'"
        ));
        let nodes = plan.faults.iter_mut().flat_map(|it| it.action.nodes_mut());
        assert_eq!(Vec::from_iter(nodes.map(|it| it.0)), expected, "{target}");
        assert_eq!((plan.nodes, plan.racks, plan.data_centres), (5, 3, 2));
    }
}

#[test]
fn a_fault_during_an_event_counts_its_length_from_the_event() {
    let plan = plan(
        "[[fault]]; kind = 'power-loss'; target = 'node 1'; at = '2s'; for = '1.5s'; \
         during = 'rebuild of node 3'",
    );
    let FaultAction::AtPhase(NodeIndex(3), event, nested) = &plan.faults[0].action else {
        panic!("{:?}", plan.faults);
    };
    assert_eq!(
        (plan.faults[0].at_ns, event.as_str()),
        (2_000_000_000, "rebuild")
    );
    assert_eq!(
        Vec::from_iter(nested.iter().map(|it| it.at_ns)),
        [0, 1_500_000_000]
    );
    assert_eq!(
        *nested[0].action.innermost(),
        FaultAction::Down(NodeIndex(1), Crash::POWER)
    );
    assert!(plan.must_strike);
}

#[test]
fn a_node_stays_down_until_the_last_of_its_faults_has_ended() {
    let plan = plan(
        "[[fault]]; kind = 'kill'; target = 'node 0'; at = '1s'; for = '2s'; \
         [[fault]]; kind = 'power-loss'; target = 'node 0'; at = '2s'; for = '3s'",
    );
    let run = run_in_world(WorldConfig::new(0), |world| async move {
        let node = world.add_node(NodeSpec::new("node-0", "r", "a"));
        drop(world.start_idle(node));
        world.schedule(plan.faults);
        let mut is_up = Vec::new();
        for at_ms in [500, 1_500, 4_000, 5_500] {
            world.sleep_until_ns(at_ms * 1_000_000).await;
            is_up.push(world.env(node).is_some());
        }
        is_up
    });
    assert_eq!(run.unwrap().value, [true, false, false, true]);
}

#[test]
fn its_tape_is_read_back_and_keeps_each_node_in_its_place_when_shrunk() {
    let script = Script::from(ScenarioFile::parse(EXAMPLE.as_bytes()).unwrap().plan(7));
    let tape = Tape {
        commit: "c0ffee".into(),
        mutant: None,
        failure: None,
        trace: 1,
        script: script.clone(),
    };
    assert_eq!(Tape::parse(&tape.text()).unwrap(), tape);
    let kept = [0, 3, 6].map(NodeIndex);
    let smaller = Edit::KeepNodes(kept.to_vec()).apply(&script).unwrap().plan;
    let places = [0, 1, 2].map(|node| smaller.place(NodeIndex(node)));
    assert_eq!(places, kept.map(|node| script.plan.place(node)));
}

#[test]
fn a_file_reads_the_same_however_it_was_saved() {
    let windows = format!("\u{feff}{}", EXAMPLE.replace('\n', "\r\n"));
    for bytes in [
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        windows.into_bytes(),
        EXAMPLE.replace('\n', "\r").into_bytes(),
        EXAMPLE
            .replace(' ', "\u{a0}")
            .replace('"', "\u{201d}")
            .into_bytes(),
        [b"# Z\xfcrich\n", EXAMPLE.as_bytes()].concat(),
    ] {
        let clean = ScenarioFile::parse(EXAMPLE.as_bytes());
        assert_eq!(
            ScenarioFile::parse(&bytes).unwrap().plan,
            clean.unwrap().plan
        );
    }
}

#[test]
fn times_are_read_as_people_write_them() {
    for (text, us) in [
        ("10s", 10_000_000),
        ("0.1 S", 100_000),
        ("250ms", 250_000),
        ("800 µs", 800),
        ("1m30s", 90_000_000),
        (" 2 minutes 1 second", 121_000_000),
    ] {
        assert_eq!(
            Time::parse(text),
            Ok(Time(Duration::from_micros(us))),
            "{text}"
        );
    }
    for wrong in [
        "",
        "10",
        "s",
        "-1s",
        "1,5s",
        "1.2.3s",
        "1e9s",
        "31d",
        "99999999999999999999999h",
    ] {
        assert!(Time::parse(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn mistakes_are_named_with_their_line() {
    let check = |rest: &str, line: usize, part: &str| {
        let text = parse(rest).expect_err(rest).to_string();
        assert!(
            text.starts_with(&format!("line {line}: ")) && text.contains(part),
            "{rest}: {text}"
        );
    };
    check("[[site]]; name = 'A'; nodes = 1", 8, "a site A already");
    check("[[site]]; name = 'c'", 8, "either `nodes = 3` or");
    check("[[site]]; name = '<c>'; nodes = 1", 8, "is no name");
    check("[[site]]; name = 'c'; nodes = 124", 9, "at most 128 nodes");
    check(
        "[[latency]]; between = ['a', 'c']; round_trip = '1ms'",
        8,
        "the sites are a, b",
    );
    check("[disk]; replicas = 3", 8, "unknown key `replicas`");
    check("[disk]; replication = '3'", 8, "a whole number");
    check("[[disk]]; replication = 3", 7, "[[other_disk]]");
    check("[fault]; kind = 'kill'", 7, "write [[fault]]");
    check("duration = '5s'", 7, "before the first table");
    check("[disk]; replication = 6", 8, "the cluster has 5");
    check("[disk]; erasure = '4+2'", 8, "needs 6 nodes");
    check("[[other_disk]]; deduplication = true", 7, "in [disk]");
    check("[workload]; clients = -1", 8, "1 to 8, not -1");
    let fault = |keys: &str, line, part| check(&format!("[[fault]]; kind = {keys}"), line, part);
    fault("'fire'", 8, "`power-loss`");
    fault("'kill'; target = 'all'", 8, "needs `at");
    fault("'kill'; target = 'all'; at = 10", 10, "with its unit");
    fault(
        "'kill'; target = 'all'; at = '30s'",
        10,
        "not before the end",
    );
    fault(
        "'kill'; target = 'all'; at = '20s'; for = '11s'",
        11,
        "outlast",
    );
    fault("'kill'; target = 'node 5'; at = '1s'", 9, "to \"node 4\"");
    fault(
        "'kill'; target = 'rack r1'; at = '1s'",
        9,
        "one of a/r1, b/r1",
    );
    fault("'kill'; target = 'b'; at = '1s'", 9, "is no target");
    fault(
        "'kill'; target = 'all'; during = 'lunch of node 1'",
        10,
        "are rebuild, ",
    );
    fault(
        "'kill'; target = 'all'; at = '1s'; delay = '1s'",
        11,
        "only `slow-link`",
    );
    fault("'slow-link'; target = 'site a'; at = '1s'", 8, "`delay = ");
    fault(
        "'partition'; target = 'all'; at = '1s'",
        9,
        "no node is left",
    );
    fault(
        "'rot'; target = 'all'; at = '1s'; drive = 1",
        11,
        "0 to 0, not 1",
    );
    let empty = ScenarioFile::parse(b"").unwrap_err();
    assert!(empty.to_string().contains("no [[site]]"));
}

#[test]
fn damage_beyond_what_the_oracles_count_as_survivable_is_warned_of() {
    let warning = |kind: &str, target: &str| {
        let keys =
            format!("[[fault]]; kind = '{kind}'; target = '{target}'; during = 'write on node 0'");
        parse(&keys).unwrap().warning()
    };
    assert_eq!(warning("wipe", "node 3"), None);
    assert_eq!(warning("power-loss", "all"), None);
    assert!(
        warning("wipe", "site b")
            .unwrap()
            .contains("2 of the nodes")
    );
}

#[test]
fn duration_in_a_fault_suggests_for() {
    let error = parse("[[fault]]; kind = 'kill'; duration = '2s'").unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("line 9: a fault's length is `for`"),
        "{error}"
    );
}

#[test]
fn a_fault_that_never_struck_is_named_by_its_line_and_its_target() {
    let keys = "[[fault]]; kind = 'partition'; target = 'rack z'; during = 'rebuild of node 3'";
    let file = parse(keys).unwrap();
    let name = &unstruck_names_of(&file.plan.faults[0])[0];
    assert!(name.ends_with("(fault 1), and 11 more"), "{name}");
    let mut failure = Failure::liveness(UNSTRUCK, format!("never struck: {name}: why"));
    file.explain(&mut failure);
    let said = "never struck: line 8, partition of rack z during rebuild of node 3: why";
    assert_eq!(failure.text, said);
}

#[test]
fn a_run_says_whether_it_coded_data_only_if_the_file_asks_for_coding() {
    let coded = parse("[disk]; erasure = '2+1'").unwrap();
    assert!(
        coded
            .coding(&[(0, CODED)])
            .unwrap()
            .contains("data was coded")
    );
    assert!(coded.coding(&[]).unwrap().contains("no coded data"));
    assert_eq!(parse("").unwrap().coding(&[]), None);
}

#[test]
fn drives_drains_and_bounds_that_cannot_be_met_are_refused() {
    let drain = "[[drain]]; at = '1s'; target = 'node 1'";
    for (keys, said) in [
        (
            "[cluster]; drives = 65",
            "line 8: `drives` is 1 to 64, not 65",
        ),
        (
            "[workload]; pause = '1s'; stall_max = '1s'",
            "line 9: `stall_max` is at least",
        ),
        (
            "[[drain]]; at = '1s'; target = 'site a'",
            "line 9: the disks need 3 nodes",
        ),
        (
            &format!("{drain}; {drain}"),
            "line 12: node 1 drains already",
        ),
    ] {
        let text = parse(keys).unwrap_err().to_string();
        assert!(text.starts_with(said), "{text}");
    }
}

#[test]
fn a_bound_on_stalls_fails_a_run_that_passes_without_it() {
    let run = |bound: &str| {
        let text = format!(
            "duration = '9s'\n[[site]]\nname = 'a'\nnodes = 3\n[disk]\ncontainers = 1\n\
             [workload]\n{bound}\n[[fault]]\nkind = 'pause'\ntarget = 'node 1, node 2'\n\
             at = '4s'\nfor = '3s'"
        );
        let plan = ScenarioFile::parse(text.as_bytes()).unwrap().plan(0);
        run_plan(&plan, Recording::HashOnly, false).verdict
    };
    assert_eq!(run("stall_max = '20s'"), Ok(()));
    let failure = run("stall_max = '2s'").unwrap_err();
    assert_eq!(failure.oracle, "stall", "{failure:?}");
}

#[test]
fn a_node_with_the_most_drives_has_the_memory_for_them() {
    let memory = |keys| plan(keys).tuning.unwrap().memory_bytes;
    assert_eq!(memory("[cluster]; drives = 64"), 2 << 30);
    assert_eq!(memory("[cluster]; drives = 2"), memory(""));
}
