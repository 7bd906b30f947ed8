//! A step that makes a forwarding gateway abandon a write which is still on its way to the holder.
//!
//! Either the gateway repeats the write on a new connection, or the client repeats it at another
//! gateway. The client then overwrites it. The first copy arrives last, and must change nothing. The
//! faults of a run seldom line up like this.

use std::time::Duration;

use hedgerow_env::Random;
use hedgerow_namespace::files::Stability;

use super::calls::Call;
use super::session::Session;
use super::{operator, reading, writing};
use crate::oracles::trees::{Tree, Write};
use crate::world::{FaultNumber, LinkRules, NodeIndex, World};

/// Above those that a plan draws.
const FIRST_FAULT_NUMBER: u32 = 900_000;
/// How late the first copy is: time for a new session and two writes, but not for a keep-alive to
/// end its connection.
const DELAY_MS: u64 = 1_200;
/// The write reaches the gateway, and leaves it, within this time. Sites are up to 25 ms apart.
const WINDOW_MS: u64 = 40;

pub(super) async fn step(
    session: &mut Session<'_>,
    tree: Tree,
    path: &str,
    random: &mut Random,
) -> Option<()> {
    let workload = session.workload;
    let first = writing::any_write(session, path, random);
    let second = Write {
        offset: first.offset,
        data: first.data.iter().map(|byte| (!byte).max(1)).collect(),
    };
    // The client has its session and its fencing token after this, and the gateway its connection.
    write(session, tree, path, &second).await?;
    let (holder, _) = operator::holder(workload, &session.view).await?;
    let gateway = workload.share(&session.view, |share| share.server)?;
    (gateway != holder).then_some(())?;
    let number = u32::try_from(workload.number()).expect("a run is short");
    let (world, number) = (
        workload.cluster.world().clone(),
        FaultNumber(FIRST_FAULT_NUMBER + number),
    );
    let client_moves = random.chance(1, 2);
    let consequence = ["its connections break", "the client moves"][usize::from(client_moves)];
    workload.console.note(format!(
        "messages from node {gateway} to node {holder} are {DELAY_MS} ms late, and {consequence}"
    ));
    workload.spawn(strand(world, (gateway, holder), number, client_moves));
    session.impatience = client_moves.then_some(Duration::from_millis(WINDOW_MS));
    for bytes in [&first, &second] {
        write(session, session.tree()?, path, bytes).await?;
    }
    workload.sleep_ms(DELAY_MS + WINDOW_MS).await;
    reading::check_file(session, &session.tree()?, path).await?;
    session.done(["overtake-write", "overtake-elsewhere"][usize::from(client_moves)])
}

/// In version 4, since in version 3 the holder's duplicate request cache would hide a late copy.
async fn write(session: &mut Session<'_>, tree: Tree, path: &str, write: &Write) -> Option<()> {
    let call = Call::Write(tree.handle(path), write.clone(), Stability::Stable);
    writing::apply(
        session,
        tree,
        path,
        (&call, std::slice::from_ref(write)),
        true,
    )
    .await
}

/// Delays what the gateway sends for a moment. Then it breaks the gateway's end of their connections,
/// unless they are to be kept.
async fn strand(
    world: World,
    (gateway, holder): (NodeIndex, NodeIndex),
    number: FaultNumber,
    keeps_connections: bool,
) {
    let rules = LinkRules {
        delay_ns: DELAY_MS * 1_000_000,
        ..LinkRules::default()
    };
    world.begin_link(gateway, holder, number, rules);
    world.sleep(Duration::from_millis(WINDOW_MS)).await;
    world.end_link(gateway, holder, number);
    if !keeps_connections {
        world.half_open(gateway, holder);
    }
}
