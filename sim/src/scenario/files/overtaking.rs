//! A step that makes a forwarding gateway abandon a write which is still on its way to the holder.
//!
//! The gateway repeats the write on a new connection, and the client then overwrites it. The first
//! copy arrives last, and must change nothing. The faults of a run seldom line up like this.

use hedgerow_env::Random;
use hedgerow_namespace::files::Stability;

use super::calls::Call;
use super::session::Session;
use super::{operator, reading, writing};
use crate::oracles::trees::{Tree, Write};
use crate::world::{FaultNumber, LinkRules, NodeIndex, World};

/// Above those that a plan draws.
const FIRST_FAULT_NUMBER: u32 = 900_000;
/// How late the first copy is: time for two writes, but not for a keep-alive to end its connection.
const DELAY_MS: u64 = 900;
/// The write reaches the gateway, and leaves it, within this time. Sites are up to 25 ms apart.
const WINDOW_MS: u64 = 40;

pub(super) async fn step(
    session: &mut Session<'_>,
    tree: Tree,
    path: &str,
    random: &mut Random,
) -> Option<()> {
    let (workload, handle) = (session.workload, tree.handle(path));
    // The client has its session after this, and the gateway its connection.
    session.ask_in_version(&Call::Xattr(handle), true).await?;
    let (holder, _) = operator::holder(workload, &session.view).await?;
    let gateway = workload.share(&session.view, |share| share.server)?;
    (gateway != holder).then_some(())?;
    let first = writing::any_write(session, path, random);
    let second = Write {
        offset: first.offset,
        data: first.data.iter().map(|byte| (!byte).max(1)).collect(),
    };
    let number = u32::try_from(workload.number()).expect("a run is short");
    let (world, number) = (
        workload.cluster.world().clone(),
        FaultNumber(FIRST_FAULT_NUMBER + number),
    );
    workload.console.note(format!(
        "node {gateway} loses its connections to node {holder}, with messages {DELAY_MS} ms late"
    ));
    workload.spawn(strand(world, (gateway, holder), number));
    // In version 3 the holder's duplicate request cache would hide a late copy.
    for write in [first, second] {
        let call = Call::Write(handle, write.clone(), Stability::Stable);
        writing::apply(session, session.tree()?, path, (&call, &[write]), true).await?;
    }
    workload.sleep_ms(DELAY_MS + WINDOW_MS).await;
    reading::check_file(session, &session.tree()?, path).await?;
    session.done("overtake-write")
}

/// Delays what the gateway sends for a moment, and then breaks its end of their connections.
async fn strand(world: World, (gateway, holder): (NodeIndex, NodeIndex), number: FaultNumber) {
    let rules = LinkRules {
        delay_ns: DELAY_MS * 1_000_000,
        ..LinkRules::default()
    };
    world.begin_link(gateway, holder, number, rules);
    (world.sleep(std::time::Duration::from_millis(WINDOW_MS))).await;
    world.end_link(gateway, holder, number);
    world.half_open(gateway, holder);
}
