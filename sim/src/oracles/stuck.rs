//! Names the background job that a liveness failure waited for, its node, and what it works on.
//!
//! Invariant: only a run that has failed for good comes here, so a passing run keeps its trace.
//! Does not: know the job's last error. The story finds that in the log of the second run.

use hedgerow_env::{ContainerId, GroupId, StoreId};
use hedgerow_protocol::{NodeState, ROOT_GROUP};

use super::census::Census;
use super::place;
use crate::failure::{Failure, FailureKind};
use crate::view::ReadOnlyCluster;
use crate::words::{listed, plain};

/// What the line that names the job begins with.
const HEAD: &str = "\n  stuck: ";

/// A background job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Job {
    CatchUp,
    Healing,
    Voters,
    Coding,
    Compaction,
    Replay,
    Prune,
    Flattening,
    Split,
    Drain,
    Mirror,
}

/// Each job, with its name and the names of its tasks.
const JOBS: [(Job, &str, &[&str]); 11] = [
    (
        Job::CatchUp,
        "catch-up",
        &["hblock-feed", "hblock-catch-up"],
    ),
    (Job::Healing, "the reconciler", &["pages-duty"]),
    (Job::Voters, "the change of voters", &["pages-duty"]),
    (
        Job::Coding,
        "erasure coding",
        &["coder", "coder-turn", "proxy-code"],
    ),
    (
        Job::Compaction,
        "compaction",
        &["compactor", "proxy-relocate"],
    ),
    (
        Job::Replay,
        "the drain or replay of writes",
        &["proxy-log", "proxy-drain", "compactor"],
    ),
    (
        Job::Prune,
        "the prune or revert of snapshots",
        &["pages-history"],
    ),
    (
        Job::Flattening,
        "flattening",
        &["flattener", "proxy-flatten"],
    ),
    (Job::Split, "the split", &["pages-split"]),
    (Job::Drain, "the drain of a node", &["pages-drain"]),
    (Job::Mirror, "the mirror's driver", &["mirror"]),
];

impl Job {
    fn row(self) -> (Self, &'static str, &'static [&'static str]) {
        let mut rows = JOBS.into_iter();
        rows.find(|row| row.0 == self).expect("each job has a row")
    }

    pub(crate) fn name(self) -> &'static str {
        self.row().1
    }

    pub(crate) fn tasks(self) -> &'static [&'static str] {
        self.row().2
    }

    /// Whether a log line of its tasks can be its own. A leader's duties share one task name.
    pub(crate) fn may_log(self, line: &str) -> bool {
        match self {
            Self::Healing => container_in(line).is_some(),
            Self::Voters => container_in(line).is_none(),
            _ => true,
        }
    }

    /// The line that a failure's text ends with. `details` follow the job's name.
    pub(crate) fn line(self, details: &str) -> String {
        format!("{HEAD}{} {}", self.name(), plain(details))
    }

    /// The job that [`Self::line`] has named in `text`.
    pub(crate) fn named_in(text: &str) -> Option<Self> {
        let (_, line) = text.split_once(HEAD)?;
        let row = JOBS.into_iter().find(|row| line.starts_with(row.1))?;
        Some(row.0)
    }

    /// The job that `failure` waited for. Several oracles share the checks whose words these are.
    fn awaited_by(failure: &Failure) -> Option<Self> {
        let says = |words: &str| failure.text.contains(words);
        Some(match failure.oracle {
            _ if says("are still missing") || says("still lacks blobs") => Self::CatchUp,
            _ if says("pruning or reverting") || says("was not pruned") => Self::Prune,
            _ if says("still being flattened") => Self::Flattening,
            _ if says("split has not finished") => Self::Split,
            _ if says("is not coded") => Self::Coding,
            _ if says("blobs still move") => Self::Compaction,
            _ if says("whose log lacks a record") => Self::Replay,
            _ if failure.text.starts_with("settling: ") => Self::Healing,
            "replication" | "rest" => Self::Healing,
            "voters" => Self::Voters,
            "coding" => Self::Coding,
            "garbage" => Self::Compaction,
            "staging" => Self::Replay,
            "removal" | "operators" | "incidents" => Self::Drain,
            _ => return None,
        })
    }
}

/// `verdict`, which names the job if it is a stall.
pub(crate) async fn explained<T>(
    cluster: &ReadOnlyCluster,
    verdict: Result<T, Failure>,
) -> Result<T, Failure> {
    match verdict {
        Err(failure) if failure.kind == FailureKind::Liveness => {
            Err(Box::pin(with_job(cluster, failure)).await)
        }
        other => other,
    }
}

/// `failure`, with a line on the job that it waited for, if it waited for one.
pub(crate) async fn with_job(cluster: &ReadOnlyCluster, mut failure: Failure) -> Failure {
    let Some(job) = Job::awaited_by(&failure) else {
        return failure;
    };
    let container = container_in(&failure.text);
    let details = match job {
        Job::CatchUp => Some(lacking(cluster, container).await),
        Job::Drain => draining(cluster),
        Job::Prune | Job::Flattening | Job::Split => Some(leader(cluster, ROOT_GROUP)),
        Job::Voters => group_in(&failure.text).map(|group| leader(cluster, group)),
        _ => Some(container.map_or_else(|| leaders(cluster), |it| workers(cluster, job, it))),
    };
    failure.text.extend(details.map(|it| job.line(&it)));
    failure
}

/// The number in a name such as `g1`.
fn number<T: std::str::FromStr>(name: &str, prefix: char) -> Option<T> {
    let mut digits = name
        .strip_prefix(prefix)?
        .split(|it: char| !it.is_ascii_digit());
    digits.next()?.parse().ok()
}

/// The home of the first container that `text` names.
fn container_in(text: &str) -> Option<ContainerId> {
    text.split_whitespace().find_map(|word| {
        let (mut parts, mut container) = (word.split('/'), ContainerId::default());
        container.family.0 = number(parts.next()?, 'f')?;
        container.disk.0 = number(parts.next()?, 'd')?;
        container.index.0 = number(parts.next()?, 'i')?;
        Some(container)
    })
}

fn group_in(text: &str) -> Option<GroupId> {
    let mut words = text.split_whitespace();
    words.find_map(|word| number(word, 'g').map(GroupId))
}

/// Where the jobs of the leader of `group` run.
fn leader(cluster: &ReadOnlyCluster, group: GroupId) -> String {
    let mut nodes = cluster.nodes();
    nodes.retain(|(_, node)| {
        let mut replicas = node.replicas().into_iter();
        replicas.any(|it| it.group() == group && it.leadership().is_leader)
    });
    let group = match group == ROOT_GROUP {
        true => "the root".to_owned(),
        false => format!("shard {group}"),
    };
    match listed(nodes.iter().map(|(index, _)| index.to_string())) {
        nodes if nodes.is_empty() => format!("on no node, since {group} has no leader"),
        nodes => format!("on {nodes}, which leads {group}"),
    }
}

fn leaders(cluster: &ReadOnlyCluster) -> String {
    let first = cluster.nodes().into_iter().next();
    let shards = first.map(|(_, node)| node.groups().directory().shards());
    let leaders = shards.into_iter().flatten().map(|it| leader(cluster, it));
    Vec::from_iter(leaders).join("; ")
}

/// The leader of the container's shard, and the disk's holder if that does the work.
fn workers(cluster: &ReadOnlyCluster, job: Job, container: ContainerId) -> String {
    let mut nodes = cluster.nodes();
    let shard = (nodes.iter()).find_map(|(_, node)| node.groups().directory().shard_of(container));
    let leader = shard.map_or_else(|| "on no node".to_owned(), |it| leader(cluster, it));
    nodes.retain(|(_, node)| {
        (node.proxy()).is_some_and(|proxy| proxy.attachment_of(container.disk).is_some())
    });
    let holders = listed(nodes.iter().map(|(index, _)| index.to_string()));
    match job {
        _ if job == Job::Healing || holders.is_empty() => {
            format!("{leader}, at container {container}")
        }
        Job::Coding => format!("{leader}, with turns on {holders}, at container {container}"),
        _ => format!("on {holders}, which holds the disk, at container {container}"),
    }
}

/// The first member that lacks a blob, and that blob. The story then follows the blob.
async fn lacking(cluster: &ReadOnlyCluster, container: Option<ContainerId>) -> String {
    let census = match Census::take(cluster).await {
        Ok(census) => census,
        Err(why) => return format!("of a store that cannot be named: {why}"),
    };
    let runs = |store: &StoreId| super::census::host_of(&census.hosts, *store).is_some();
    let mut lacks = Vec::new();
    for held in &census.blobs {
        let others = (held.writable.iter()).filter(|store| !held.holders.contains(store));
        lacks.extend(others.map(|store| (held, *store)));
    }
    let first = lacks
        .into_iter()
        .min_by_key(|(held, store)| (Some(held.name.container.home()) != container, !runs(store)));
    let Some((held, store)) = first else {
        return "of a store that has caught up since".to_owned();
    };
    let (name, store) = (held.name, place::placed(cluster, store));
    let part = name.container.scheme().map_or("copy", |_| "fragment");
    let holders = place::all_placed(cluster, held.holders.iter().copied());
    format!("of {store}, at its {part} of blob {name}, whose holders are: {holders}")
}

/// `None` unless a node is still being drained.
fn draining(cluster: &ReadOnlyCluster) -> Option<String> {
    let nodes = cluster.nodes();
    let views = nodes
        .iter()
        .map(|(_, node)| node.groups().directory().view());
    let view = views.max_by_key(|view| view.state.index)?;
    let record = view.topology.nodes.iter().find(|record| {
        let is_drained = (view.state.node(record.node)).is_some_and(|status| status.drained);
        record.state == NodeState::Draining && !is_drained
    })?;
    let index = cluster.world().find(&record.name)?;
    Some(format!("{}, at node {index}", leader(cluster, ROOT_GROUP)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_names_its_job_and_what_the_job_works_on() {
        let job = |oracle, text: &str| Job::awaited_by(&Failure::liveness(oracle, text));
        let text = "container f2/d3/i4[4+2] still has 9 bytes in shard g5: none";
        assert_eq!(job("coding", text), Some(Job::Coding));
        assert_eq!(container_in(text).unwrap().to_string(), "f2/d3/i4");
        assert_eq!(group_in(text), Some(GroupId(5)));
        let lack = "its member s1 still lacks blobs";
        assert_eq!(job("replication", lack), Some(Job::CatchUp));
        assert_eq!(job("service", "clients wait"), None);
        let uncoded = "coming to rest: container f2/d3/i0 of disk coded is not coded";
        assert_eq!(job("rest", uncoded), Some(Job::Coding));
        assert_eq!(job("operator", "settling: no spare"), Some(Job::Healing));
        for (job, ..) in JOBS {
            let text = format!("too late{}", job.line("on #1"));
            assert_eq!(Job::named_in(&text), Some(job));
        }
    }
}
