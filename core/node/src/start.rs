//! The steps of a start: opening and checking the stores, listening under their identity, and
//! registering with the root.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_disk::Recovery;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ClusterId, Env, HaltReason, event};
use hedgerow_net::{Directory, GroupClient, Identity, RoleSet, Rpc};
use hedgerow_protocol::{NodeRecord, NodeState, RootCommand, RootOutcome};

use crate::bootstrap;
use crate::config::NodeConfig;
use crate::config::check::ConfigError;
use crate::config::options::{NodeOptions, Takeover};
use crate::error::NodeError;
use crate::recovery::record;
use crate::removal;
use crate::roles::Running;
use crate::rollback::peers::Peers;
use crate::state_format;
use crate::stores::Stores;

/// The contacts begin with the root's members, of which there are at most five.
const ADDED_SEEDS_MAX: usize = 5;
/// One try of a command to the root while the cluster forms.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between such tries.
const FORMING_PAUSE: Duration = Duration::from_millis(100);

/// Opens the stores, and enters the cluster of a recovery that was applied. Also returns what the
/// recovery of each store has found.
pub(crate) async fn open_stores(
    env: &Env,
    config: &NodeConfig,
    options: &NodeOptions,
) -> Result<(Arc<Stores>, Vec<Recovery>), NodeError> {
    let takeover = match options.recovery {
        true => Takeover::Never,
        false => options.takeover,
    };
    let takeover = (takeover, options.certified.is_some());
    let (stores, mut found) =
        Stores::open_with(env, config, &options.pool_flash, takeover, options.recovery).await?;
    check_certified(&stores, options).await?;
    check_not_rolled_back(&stores)?;
    if options.recovery && stores.cluster().is_none() {
        let text = "this node is in no cluster, so it has nothing to recover";
        return Err(NodeError::Recovery(text.into()));
    }
    let directory = stores.metadata_directory();
    Box::pin(state_format::prepare(env, stores.system(), &directory)).await?;
    if !options.recovery {
        Box::pin(record::enter(env, &stores, &mut found)).await?;
    }
    Ok((Arc::new(stores), found))
}

/// A node with a new first pool knows no member of the root, and may be its own only seed.
pub(crate) fn add_contacts_to_seeds(config: &mut NodeConfig, stores: &Stores) {
    if !stores.former_ids().is_empty() {
        let mut contacts = stores.contacts();
        contacts.retain(|address| !config.seeds.contains(address));
        config
            .seeds
            .extend(contacts.into_iter().take(ADDED_SEEDS_MAX));
    }
}

/// Starts the RPC server, under the identity that the stores give the node.
pub(crate) async fn listen(
    env: &Env,
    config: &NodeConfig,
    stores: &Arc<Stores>,
    is_in_recovery_mode: bool,
) -> Result<(Rpc, GroupClient), NodeError> {
    let identity = Identity {
        cluster: stores.cluster(),
        node: stores.node,
        stores: stores.stamps(),
        roles: RoleSet(config.roles.0),
        address: config.advertise.clone(),
    };
    let rpc = Rpc::start(
        env.clone(),
        identity,
        config.scale.rpc(config.versions),
        &config.listen,
    )
    .await?;
    let directory = Arc::new(Directory::new(config.seeds.clone()));
    let peers = Peers::start(
        env.clone(),
        config.name.clone(),
        Arc::clone(stores),
        Arc::clone(&directory),
        is_in_recovery_mode,
    );
    rpc.on_peer(peers);
    if let Some(root) = bootstrap::contacts::known_root(stores) {
        directory.bootstrap_root(root);
    }
    Ok((rpc.clone(), GroupClient::new(env.clone(), rpc, directory)))
}

pub(crate) fn own_record(config: &NodeConfig, stores: &Stores) -> NodeRecord {
    NodeRecord {
        node: stores.node,
        name: config.name.clone(),
        address: config.advertise.clone(),
        roles: config.roles,
        location: config.location.clone(),
        stores: stores.records(config.roles),
        state: NodeState::Up,
        reason: String::new(),
    }
}

/// Completes a founding at the first seed: the root group is initialised, and told who it is.
pub(crate) async fn initialise_cluster(
    running: &Running,
    cluster: ClusterId,
    nodes: Vec<NodeRecord>,
) {
    let (env, groups) = (running.env(), running.groups());
    let members = bootstrap::root_members(&nodes);
    loop {
        running.initialise_root_replica(&members).await;
        match groups
            .initialise_root(cluster, &nodes, &members, BOOTSTRAP_TIMEOUT)
            .await
        {
            Ok(RootOutcome::Done) => return,
            Ok(other) => event!(env, Warn, "node", "initialising: {other:?}"),
            Err(error) => event!(env, Info, "node", "initialising: {error}"),
        }
        env.sleep(FORMING_PAUSE).await;
    }
}

/// Tells the root that this node is here, in this start of its system store, under which address
/// and with which stores. The error is why it can never join.
pub(crate) async fn join(
    env: &Env,
    groups: &GroupClient,
    own: &NodeRecord,
    stores: &Stores,
) -> Result<(), HaltReason> {
    let start = stores.system().session();
    loop {
        let mut record = own.clone();
        record.stores = stores.records(own.roles);
        let command = RootCommand::JoinAtStart { record, start };
        match groups.root_command(command, BOOTSTRAP_TIMEOUT).await {
            Ok(RootOutcome::Refused(refusal)) => {
                if removal::leave_out_removed_pool(env, &refusal, stores) {
                    continue;
                }
                if let Some(reason) = removal::halt_reason(&refusal, stores) {
                    return Err(reason);
                }
                event!(env, Info, "node", "joining: {refusal}");
            }
            Ok(_) => return Ok(()),
            Err(error) => event!(env, Info, "node", "joining: {error}"),
        }
        env.sleep(FORMING_PAUSE).await;
    }
}

fn check_not_rolled_back(stores: &Stores) -> Result<(), NodeError> {
    for store in stores.all() {
        let barred = store.superblock().content().rolled_back;
        if barred && !active(Mutant::RolledBackStarts) {
            return Err(NodeError::RolledBack(store.directory().to_owned()));
        }
    }
    Ok(())
}

/// The certificate must name the node. One that names a former id of the node is exchanged.
async fn check_certified(stores: &Stores, options: &NodeOptions) -> Result<(), ConfigError> {
    let node = stores.node;
    let Some(certified) = options.certified.filter(|certified| *certified != node) else {
        return Ok(());
    };
    let mut problem =
        format!("the certificate is that of {certified}, but the pools are those of {node}");
    if let Some(enrolment) = &options.enrolment
        && stores.former_ids().contains(&certified)
    {
        match enrolment.enrol(node, stores.contacts()).await {
            Ok(()) => return Ok(()),
            Err(why) => problem.push_str(&format!(", and the cluster did not exchange it ({why})")),
        }
    }
    problem.push_str(
        ". A node whose first pool was emptied is a new node: get it a certificate with `hedgerow \
         cluster join`",
    );
    Err(ConfigError {
        key: "tls.credential",
        entry: 0,
        problem,
    })
}
