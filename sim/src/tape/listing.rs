//! A tape in words: the cluster, then every fault, move and operation in the order of their times.
//!
//! Does not: count anything for the shrinker, or leave out anything but figures that are as usual.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use serde_json::Value;

use super::Tape;
use crate::fault_words::{action_words, milliseconds, named, rules_words, strike_words};
use crate::plan::{
    Aged, ClientId, ClientOperation, FullRebuild, Move, Op, OperatorAction, OperatorOp, Plan,
    Release, Specialist, Tunables,
};
use crate::run::Report;
use crate::world::{FaultAction, NodeIndex, TimedFault};

/// The whole tape in words.
#[must_use]
pub fn describe(tape: &Tape) -> String {
    let plan = &tape.script.plan;
    // These classes take the place of the usual workloads and faults.
    let exclusive = match (plan.disaster, &plan.mirror, plan.rot) {
        (Some(disaster), ..) => Some(disaster.text()),
        (_, Some(mirror), _) => Some(mirror.text()),
        (.., Some(rot)) => Some(rot.text()),
        _ => (plan.full_rebuild).map(FullRebuild::text),
    };
    let is_usual = exclusive.is_none();
    let mut text = exclusive.map_or_else(|| shape(plan), |text| text + &plan.knobs.text());
    if let Some(mutant) = &tape.mutant {
        push(&mut text, &format!("mutant: {mutant}"));
    }
    for strike in &tape.script.strikes {
        push(&mut text, &format!("struck: {}", strike_words(strike)));
    }
    if is_usual {
        describe_events(tape, &mut text);
    }
    if let Some(failure) = &tape.failure {
        let (kind, oracle) = (failure.kind.word(), &failure.oracle);
        push(&mut text, &format!("{kind}, {oracle}: {}", failure.text));
    }
    text
}

/// What was done to the nodes of a run since its faults began: one line for each kind of action and moment.
#[must_use]
pub fn describe_struck(report: &Report) -> Vec<String> {
    struck_lines(&report.applied, report.safety_began_ns.unwrap_or(u64::MAX))
}

fn struck_lines(applied: &[TimedFault], began_ns: u64) -> Vec<String> {
    let applied = &applied[applied.partition_point(|it| it.at_ns < began_ns)..];
    let ends = BTreeMap::from_iter(applied.iter().filter_map(|fault| match fault.action {
        FaultAction::End(number) => Some((number, fault.at_ns)),
        _ => None,
    }));
    let mut shown = Vec::new();
    for fault in applied {
        let (place, peer, mut what) = match fault.action.innermost() {
            FaultAction::End(_) | FaultAction::AtPhase(..) => continue,
            FaultAction::Restart(node) => (node.to_string(), None, "starts".into()),
            FaultAction::Link(from, to, rules) => {
                (from.to_string(), Some(to.to_string()), rules_words(rules))
            }
            other => {
                let (place, what) = action_words(other);
                (place, None, what)
            }
        };
        if let FaultAction::Begin(number, _) = &fault.action {
            what += &ends.get(number).map_or_else(
                || ", until the faults end".to_owned(),
                |end_ns| {
                    format!(
                        ", for {} s",
                        end_ns.saturating_sub(fault.at_ns) as f64 / 1e9
                    )
                },
            );
        }
        shown.push((fault.at_ns - began_ns, what, place, peer));
    }
    let mut lines = Vec::new();
    for moment in shown.chunk_by(|one, other| (one.0, &one.1) == (other.0, &other.1)) {
        let (at_ns, what, ..) = &moment[0];
        let pairs = moment.iter().map(|it| (it.2.as_str(), it.3.as_deref()));
        let described = sides(pairs).into_iter();
        lines.extend(described.map(|(places, links)| line(*at_ns, &places, &(links + what))));
    }
    lines
}

/// Joins the places that have the same peers, and the two directions of their links. Returns each
/// group of places with its links in words, such as `links with #0 #1: `.
fn sides<'a>(pairs: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> Vec<(String, String)> {
    let mut peers = BTreeMap::<&str, BTreeSet<&str>>::new();
    for (place, peer) in pairs {
        peers.entry(place).or_default().extend(peer);
    }
    let mut places = BTreeMap::<String, Vec<&str>>::new();
    for (place, peers) in peers {
        places
            .entry(Vec::from_iter(peers).join(" "))
            .or_default()
            .push(place);
    }
    let side = |(peers, own): (&String, &Vec<&str>)| {
        let own = own.join(" ");
        let links = match places.get(&own).is_some_and(|it| it.join(" ") == *peers) {
            _ if peers.is_empty() => String::new(),
            true if (own.len(), &own) > (peers.len(), peers) => return None,
            true => format!("links with {peers}: "),
            false => format!("links to {peers}: "),
        };
        Some((own, links))
    };
    places.iter().filter_map(side).collect()
}

fn describe_events(tape: &Tape, text: &mut String) {
    let plan = &tape.script.plan;
    push(text, "   time s  where  what");
    for fault in &plan.formation {
        let (place, what) = action_words(&fault.action);
        let what = format!("{what} (while the cluster forms)");
        push(text, &line(fault.at_ns, &place, &what));
    }
    let mut events: Vec<(u64, String, String)> = Vec::new();
    for fault in &plan.faults {
        let (place, what) = action_words(&fault.action);
        events.push((fault.at_ns, place, what));
    }
    events.extend(plan.moves.iter().map(move_words));
    for split in &plan.splits {
        let what = format!("an operator asks for the split of shard {}", split.which);
        events.push((split.at_ns, String::new(), what));
    }
    for addition in &plan.additions {
        let what = "is added: a blank node starts and joins".to_owned();
        events.push((addition.at_ns, addition.node.to_string(), what));
    }
    let first = plan.losses.first();
    events.extend(first.map(|loss| (loss.after_ns, String::new(), loss.text())));
    events.extend(plan.operators.iter().map(operator_words));
    for operation in tape.script.operations.iter().flatten() {
        let seen = tape.failure.as_ref().is_some_and(|failure| {
            let tag = operation.tag().to_string();
            failure.text.contains(&tag)
        });
        events.push(operation_words(operation, seen));
    }
    let end_ns = u64::try_from(plan.safety.as_nanos()).unwrap_or(u64::MAX);
    events.push((end_ns, String::new(), "every fault ends".into()));
    events.sort_by_key(|(at_ns, ..)| *at_ns);
    for (at_ns, place, what) in events {
        push(text, &line(at_ns, &place, &what));
    }
    if let Some(outage) = &plan.outage {
        push(text, &format!("then for a while {}", outage.text()));
    }
    if let Some(count) = plan.other_operations
        && plan.operators.iter().any(|one| one.creates().is_some())
    {
        push(
            text,
            &format!("operations on each disk that an operator makes: {count}"),
        );
    }
    match (&tape.script.operations, tape.script.service) {
        (None, _) => push(text, "clients do what the seed draws"),
        (Some(_), 0) => {}
        (Some(_), wanted) => push(text, &format!("then {wanted} operations must succeed")),
    }
    describe_end(plan, text);
}

/// What comes when clients were served.
fn describe_end(plan: &Plan, text: &mut String) {
    for loss in plan.losses.iter().skip(1) {
        push(
            text,
            &format!("once the cluster has healed, {}", loss.text()),
        );
    }
    for line in plan
        .incidents
        .iter()
        .flat_map(|incidents| incidents.lines())
    {
        push(text, &line);
    }
    if let Some(mix_up) = &plan.mix_up {
        let ([one, other], disk) = (mix_up.nodes, mix_up.disk);
        let what = format!("then nodes {one} and {other} start with {disk} of each other");
        push(text, &what);
    }
    if let Some(abandonment) = &plan.abandonment {
        let (writes, node) = (abandonment.writes, abandonment.node);
        let after = std::time::Duration::from_nanos(abandonment.after_ns);
        let does = match writes {
            0 => "nothing".to_owned(),
            _ => format!("{writes} at a time"),
        };
        let what = format!(
            "then node {node} takes the disk, writes {does}, and is killed after {after:?}"
        );
        push(text, &what);
    }
    push(text, "then every block is read and the cluster is judged");
    if let Some(last) = &plan.last_disk {
        let (policy, drains) = (&last.policy, last.drains);
        let then = if drains { ", and a node drains" } else { "" };
        let what = format!(
            "then an operator makes a disk with replication {}, {:?}, {:?}{then}",
            policy.replication_factor, policy.placement, policy.residence
        );
        push(text, &what);
    }
    if let Some(restoration) = &plan.restoration {
        let (node, at_ns) = (restoration.node, restoration.image_at_ns);
        let at = milliseconds(at_ns);
        let what = format!("last, node {node} gets the image of its disk taken at {at}");
        push(text, &what);
    }
}

fn line(at_ns: u64, place: &str, what: &str) -> String {
    let (seconds, milliseconds) = (at_ns / 1_000_000_000, at_ns / 1_000_000 % 1_000);
    format!("{seconds:>5}.{milliseconds:03}  {place:<5}  {what}")
}

fn push(text: &mut String, line: &str) {
    writeln!(text, "{line}").expect("text takes every line");
}

fn hosts(plan: &Plan) -> String {
    let iscsi = match (plan.clustered, plan.pair) {
        (false, false) => "",
        (true, false) => "hosts share a clustered disk\n",
        (false, true) => "hosts share a disk through a pair, the second and third node\n",
        (true, true) => "hosts share a clustered disk; the second and third node are a pair\n",
    };
    let nvme = ["", "multipath hosts use a disk over NVMe/TCP\n"][usize::from(plan.nvme)];
    let late = ["", "hosts give up writes, at the end\n"][usize::from(plan.late_writes)];
    let imports = ["", "imports lose their nodes\n"][usize::from(plan.imports)];
    format!("{iscsi}{nvme}{imports}{late}")
}

fn plural(count: impl Into<u64>, one: &str) -> String {
    match count.into() {
        1 => format!("1 {one}"),
        count => format!("{count} {one}s"),
    }
}

fn shape(plan: &Plan) -> String {
    let policy = &plan.policy;
    let drifting = plan.drift_ppm.iter().filter(|drift| **drift != 0).count();
    let drifting = u64::try_from(drifting).expect("usize fits 64 bits");
    format!(
        "{}{} in {}, {}, {}; {} of a disk with replication {}, {:?}, {}-byte blocks{}; {} ({})\n",
        plural(plan.nodes, "node"),
        match plan.pools {
            1 => String::new(),
            pools => format!(" with {pools} disks each"),
        },
        plural(plan.racks.min(plan.nodes), "rack"),
        plural(plan.data_centres.min(plan.nodes), "data centre"),
        plural(plan.shards, "shard"),
        plural(plan.containers, "container"),
        policy.replication_factor,
        policy.placement,
        policy.block_size,
        services(policy),
        plural(plan.hot_blocks, "block"),
        plural(drifting, "drifting clock"),
    ) + &layout(plan)
        + &tunables(plan)
        + &release(plan)
        + if plan.large_io {
            "operations of up to 2 MiB, partly incompressible\n"
        } else {
            ""
        }
        + if plan.nbd {
            "initiators with even numbers speak NBD\n"
        } else {
            ""
        }
        + if plan.management {
            "tenants and an administrator work beside the clients\n"
        } else {
            ""
        }
        + if plan.snapshots {
            "operators take snapshots and make clones\n"
        } else {
            ""
        }
        + match (plan.objects, plan.events) {
            (true, true) => "other clients keep objects in buckets, which post events\n",
            (true, false) => "other clients keep objects in buckets\n",
            (false, _) => "",
        }
        + if plan.files {
            "NFS clients keep files in shares\n"
        } else {
            ""
        }
        + ["", "operators delete, undelete and purge\n"][usize::from(plan.trash)]
        + &hosts(plan)
        + plan.flash.text()
        + &plan.tiers.text()
        + &plan
            .specialists
            .iter()
            .map(Specialist::text)
            .collect::<String>()
}

/// The nodes of each named rack, and the latencies between sites.
fn layout(plan: &Plan) -> String {
    let mut text = String::new();
    let places = plan.layout.iter().flat_map(|layout| &layout.places);
    let nodes = Vec::from_iter((0..).map(NodeIndex).zip(places));
    for rack in nodes.chunk_by(|(_, one), (_, other)| one == other) {
        let (members, place) = (Vec::from_iter(rack.iter().map(|it| it.0)), rack[0].1);
        let (site, rack) = (&place.site, &place.rack);
        push(
            &mut text,
            &format!("site {site}, rack {rack}: {}", named(&members)),
        );
    }
    for pair in plan.site_latencies() {
        let [one, other] = &pair.between;
        let time = std::time::Duration::from_nanos(2 * pair.latency.minimum_ns);
        push(
            &mut text,
            &format!("a round trip between {one} and {other} takes {time:?}"),
        );
    }
    text
}

fn release(plan: &Plan) -> String {
    let release = match plan.release {
        Release::Level(level) => format!("nodes run as the release of feature level {level}\n"),
        Release::Newest => String::new(),
    };
    let migration = (plan.formed_at_level)
        .map(|level| format!("the cluster forms at feature level {level}, and is migrated\n"));
    let bursts = [
        "",
        "clients work in bursts
",
    ][usize::from(plan.bursts)];
    let schemes = Vec::from_iter(plan.erasure.iter().map(ToString::to_string)).join(", ");
    let erasure = match plan.has_erasure() {
        true => format!("an operator turns erasure coding on and off: {schemes}\n"),
        false => String::new(),
    };
    release
        + &migration.unwrap_or_default()
        + bursts
        + &erasure
        + &plan.aged.map(Aged::text).unwrap_or_default()
        + &plan.knobs.text()
}

fn services(policy: &hedgerow_protocol::Policy) -> String {
    let encrypts = policy.encryption != hedgerow_protocol::Encryption::None;
    let all = [
        (policy.compression, ", compressed"),
        (policy.deduplication, ", deduplicated"),
        (encrypts, ", encrypted"),
        (policy.client_cache, ", cached"),
    ];
    let on = all.into_iter().filter(|(is_on, _)| *is_on);
    on.map(|(_, word)| word).collect()
}

/// Of some seventy figures those that are not as usual, by their names in the file.
fn tunables(plan: &Plan) -> String {
    let json = |tunables| serde_json::to_value(tunables).expect("plain numbers");
    let drawn = json(plan.tunables.unwrap_or(Tunables::USUAL));
    match unusual("", &drawn, &json(Tunables::USUAL)).as_slice() {
        [] => String::new(),
        figures => format!("unusual figures: {}\n", figures.join(", ")),
    }
}

fn unusual(path: &str, drawn: &Value, usual: &Value) -> Vec<String> {
    match drawn {
        _ if drawn == usual => Vec::new(),
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(name, value)| unusual(&format!("{path}.{name}"), value, &usual[name]))
            .collect(),
        _ => vec![format!("{} {drawn}", path.trim_start_matches('.'))],
    }
}

/// The fields of an edit that are given, by their names in the file.
fn given(edit: &impl serde::Serialize) -> String {
    let edit = serde_json::to_value(edit).expect("plain values");
    unusual("", &edit, &Value::Null).join(", ")
}

fn move_words(one: &Move) -> (u64, String, String) {
    let former = match one.former_goes_on_ns {
        0 => "and its holder releases it".to_owned(),
        length => format!("and its holder goes on for {}", milliseconds(length)),
    };
    (
        one.at_ns,
        one.to.to_string(),
        format!("the disk moves here, {former}"),
    )
}

fn operator_words(action: &OperatorAction) -> (u64, String, String) {
    let (place, what) = match &action.deed {
        OperatorOp::Create {
            disk,
            client,
            policy,
            halves,
        } => (
            client.to_string(),
            format!(
                "an operator makes disk {disk} of {halves} half containers with replication {}, \
                 {:?}, {}-byte blocks; a client here uses it",
                policy.replication_factor, policy.placement, policy.block_size
            ),
        ),
        OperatorOp::Resize { disk, halves } => (
            String::new(),
            format!("an operator gives disk {disk} {halves} half containers"),
        ),
        OperatorOp::Delete { disk } => (String::new(), format!("an operator deletes disk {disk}")),
        OperatorOp::Drain { node, until_ns } => (
            node.to_string(),
            format!("drains until {}", milliseconds(*until_ns)),
        ),
        OperatorOp::Empty { node } => (node.to_string(), "drains until it is empty".into()),
        OperatorOp::DrainPool {
            node,
            disk,
            until_ns,
        } => (
            node.to_string(),
            format!("drains pool {} until {}", disk.0, milliseconds(*until_ns)),
        ),
        OperatorOp::Configure(edit) => (String::new(), format!("an operator sets {}", given(edit))),
        OperatorOp::SetPolicy(edit) => (
            String::new(),
            format!("an operator gives the disk {}", given(edit)),
        ),
        OperatorOp::Maintenance { node, until_ns } => (
            node.to_string(),
            format!("is down for maintenance until {}", milliseconds(*until_ns)),
        ),
        OperatorOp::Restart {
            node,
            release,
            in_order,
        } => {
            let how = if *in_order { "stopped" } else { "killed" };
            let what = format!("is {how} and started as {}", release.word());
            (node.to_string(), what)
        }
    };
    (action.at_ns, place, what)
}

/// The tag is mentioned where the failure's text has it.
fn operation_words(operation: &ClientOperation, seen: bool) -> (u64, String, String) {
    let who = match operation.client {
        ClientId::FORMER_HOLDER => "the former holder".to_owned(),
        client if client >= ClientId::FIRST_INITIATOR => {
            format!("initiator {}", client - ClientId::FIRST_INITIATOR)
        }
        client => format!("client {client}"),
    };
    let block = match operation.count {
        1 => operation.block.to_string(),
        count => format!("{} to {}", operation.block, operation.block + count - 1),
    };
    let what = match operation.deed {
        Op::Read => format!("reads block {block}"),
        Op::Write => format!("writes block {block}"),
        Op::WriteThenCancel { after_us } => {
            format!("writes block {block} and cancels after {after_us} us")
        }
        Op::Zero => format!("zeroes block {block}"),
    };
    let tag = match seen {
        true => format!(" (tag {})", operation.tag()),
        false => String::new(),
    };
    let what = format!("{who} {what}{tag}");
    (operation.at_ns, operation.node.to_string(), what)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::{LinkRules, LinkState};

    #[test]
    fn only_figures_that_are_not_as_usual_are_named() {
        let mut plan = Plan::plain();
        let mut figures = Tunables::USUAL;
        plan.tunables = Some(figures);
        assert_eq!(tunables(&plan), "");
        (figures.kept_entries, figures.limits.frame_alignment) = (0, 4096);
        plan.tunables = Some(figures);
        assert_eq!(
            tunables(&plan),
            "unusual figures: kept_entries 0, limits.frame_alignment 4096\n"
        );
    }

    #[test]
    fn a_partition_that_struck_is_one_line_with_its_sides_and_its_length() {
        let rules = LinkRules {
            state: LinkState::Cut,
            ..LinkRules::default()
        };
        let (mut applied, mut ends) = (Vec::new(), Vec::new());
        for (number, (from, to)) in (1..).zip([(2, 0), (0, 2), (2, 1), (1, 2)]) {
            let number = crate::world::FaultNumber(number);
            let link = FaultAction::Link(NodeIndex(from), NodeIndex(to), rules);
            let at = |at_ns, action| TimedFault { at_ns, action };
            applied.push(at(0, FaultAction::Begin(number, Box::new(link))));
            ends.push(at(2_000_000_000, FaultAction::End(number)));
        }
        let said = "    0.000  #2     links with #0 #1: cut, for 2 s";
        assert_eq!(struck_lines(&[applied, ends].concat(), 0), [said]);
    }
}
