//! Active/passive pairs of proxies: who is active, and planned failovers.

use hedgerow_protocol::{AdminReply, AdminRequest, PairMember, PairRequest, PairStatus};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, ErrorCode, Node, node_id};

/// What a proxy does in its pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum PairRole {
    /// It has the address, and serves.
    Active,
    /// It is ready to take over.
    Standby,
    /// It runs, but could not take over.
    Unready,
    /// It has no lease. A proxy that has just died keeps its lease for up to 5 s.
    Down,
}

/// One proxy of a pair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct PairedProxy {
    /// Its node's id, in hexadecimal.
    pub id: String,
    /// Its node's name.
    pub name: String,
    /// What it does.
    pub role: PairRole,
    /// Why it cannot serve.
    pub problem: Option<String>,
}

/// Two proxies that share a virtual address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Pair {
    /// Its name.
    pub name: String,
    /// Its virtual IP address.
    pub address: String,
    /// Rises whenever the address moves.
    pub epoch: u64,
    /// Its proxies, by name.
    pub members: Vec<PairedProxy>,
}

impl Pair {
    fn of(status: &PairStatus, nodes: &[Node]) -> Self {
        let member = |member: &PairMember| {
            let id = node_id(member.session.node);
            let role = match status.renewed_at(member.session) {
                None => PairRole::Down,
                Some(_) if status.is_active(member.session) => PairRole::Active,
                Some(_) if member.problem.is_some() => PairRole::Unready,
                Some(_) => PairRole::Standby,
            };
            Some(PairedProxy {
                name: nodes.iter().find(|node| node.id == id)?.name.clone(),
                id,
                role,
                problem: member.problem.clone().filter(|_| role != PairRole::Down),
            })
        };
        let mut members: Vec<_> = status.record.members.iter().filter_map(member).collect();
        members.sort_by(|one, other| one.name.cmp(&other.name));
        Self {
            name: status.record.name.clone(),
            address: status.record.address.to_string(),
            epoch: status.record.epoch,
            members,
        }
    }

    /// Its member that has `role`.
    #[must_use]
    pub fn member(&self, role: PairRole) -> Option<&PairedProxy> {
        self.members.iter().find(|member| member.role == role)
    }
}

impl AdminClient {
    async fn call_for_pairs(
        &self,
        request: PairRequest,
        nodes: &[Node],
    ) -> Result<Vec<Pair>, AdminError> {
        match self.call(AdminRequest::Pairs(request)).await? {
            AdminReply::Pairs(all) => Ok(all.iter().map(|one| Pair::of(one, nodes)).collect()),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    /// The pairs, by name, with those of their members that are among `nodes`.
    ///
    /// # Errors
    /// No answer.
    pub async fn pairs(&self, nodes: &[Node]) -> Result<Vec<Pair>, AdminError> {
        self.call_for_pairs(PairRequest::List, nodes).await
    }

    /// Moves the address of `pair` to its standby, unless it has moved since `pair` was listed.
    /// Returns the pair as it is afterwards.
    ///
    /// # Errors
    /// [`ErrorCode::Invalid`] if no standby is ready, or no answer.
    pub async fn fail_over(&self, pair: &Pair, nodes: &[Node]) -> Result<Pair, AdminError> {
        let (pair, epoch) = (pair.name.clone(), pair.epoch);
        let request = PairRequest::Failover { pair, epoch };
        let moved = self.call_for_pairs(request, nodes).await?.pop();
        moved.ok_or_else(|| AdminError::unexpected(&AdminReply::Pairs(Vec::new())))
    }

    /// Forgets a pair. Idempotent.
    ///
    /// # Errors
    /// [`ErrorCode::InUse`] while one of its members runs, or no answer.
    pub async fn remove_pair(&self, name: &str) -> Result<(), AdminError> {
        let pair = name.to_owned();
        let removed = self.call_for_pairs(PairRequest::Remove { pair }, &[]);
        removed.await.map(drop)
    }
}

/// The pair that is called `name`, or else the one whose active proxy is.
///
/// # Errors
/// [`ErrorCode::Invalid`] if `name` is another member of a pair, else [`ErrorCode::NotFound`].
pub fn find_pair<'a>(pairs: &'a [Pair], name: &str) -> Result<&'a Pair, AdminError> {
    let is_it = |member: &PairedProxy| member.name == name || member.id == name;
    let led = |pair: &&Pair| pair.member(PairRole::Active).is_some_and(is_it);
    let named = pairs.iter().find(|pair| pair.name == name);
    named.or_else(|| pairs.iter().find(led)).ok_or_else(|| {
        match pairs.iter().find(|pair| pair.members.iter().any(is_it)) {
            Some(pair) => AdminError::new(
                ErrorCode::Invalid,
                format!("{name} is not the active proxy of pair {}", pair.name),
            ),
            None => AdminError::new(
                ErrorCode::NotFound,
                format!("no pair or paired proxy is called {name:?}; see `hedgerow proxy list`"),
            ),
        }
    })
}
