//! Rotates the master key: makes a new one current, and has the key rings wrapped under it.
//!
//! Invariants: a key becomes current only after every proxy node with a key service has unwrapped
//! one and the same text under it; until a rotation has finished, every attempt uses the same key.
//! Does not: copy a master key between nodes, destroy one, or touch data.

use hedgerow_env::MASTER_KEY_NAME_BYTES_MAX;
use hedgerow_protocol::{
    Extensions, KeyCommand, KmsAnswer, KmsCall, NodeKeys, NodeRecord, RecordTable, RefusalKind,
    RewrapProgress, RootCommand, RootOutcome, Rotation,
};

use super::Kms;
use crate::admin::cluster::unexpected;
use crate::control::AdminError;

/// The one record of [`RecordTable::KMS`].
const RECORD: &[u8] = b"rotation";

type KeySurvey = [(NodeRecord, NodeKeys)];

fn probe_of(keys: &NodeKeys) -> Option<&Vec<u8>> {
    match keys {
        NodeKeys::Checked { probe, .. } => probe.as_ref().ok(),
        NodeKeys::NotConfigured | NodeKeys::Silent { .. } => None,
    }
}

/// The first node whose key service passed the check, or else the first that has one.
fn worker(survey: &KeySurvey) -> Result<&NodeRecord, AdminError> {
    let find = |is_fit: fn(&NodeKeys) -> bool| survey.iter().find(|(_, keys)| is_fit(keys));
    let found = find(|keys| probe_of(keys).is_some())
        .or_else(|| find(|keys| matches!(keys, NodeKeys::Checked { .. })));
    let silent = find(|keys| matches!(keys, NodeKeys::Silent { .. }));
    found.map(|(node, _)| node).ok_or_else(|| match silent {
        Some(_) => AdminError::TryAgain("no node with a key service (KMS) answers".into()),
        None => AdminError::invalid(hedgerow_env::KeyError::NotConfigured),
    })
}

/// Why a node stands in the way of a rotation. One without a key service serves no encrypted disk.
fn obstacle(keys: &NodeKeys, ignore_down: bool) -> Option<String> {
    match keys {
        NodeKeys::NotConfigured => None,
        NodeKeys::Silent { is_down: true } if ignore_down => None,
        NodeKeys::Silent { is_down: true } => {
            Some("it is down (CLI: --ignore-down skips it)".into())
        }
        NodeKeys::Silent { is_down: false } => Some("it does not answer".into()),
        NodeKeys::Checked { probe, .. } => probe.as_ref().err().map(ToString::to_string),
    }
}

fn refusal(rotation: &Rotation, obstacles: &[String]) -> AdminError {
    let (key, obstacles) = (&rotation.to, obstacles.join("; "));
    let text =
        format!("the master key was not changed, since not every proxy node can use {key:?}");
    match &rotation.created_by {
        Some(node) => AdminError::TryAgain(format!(
            "{text}. It was created on {node}: if each node has its own key file, copy that \
             node's to the others. Then repeat the rotation. {obstacles}"
        )),
        None => AdminError::invalid(format!("{text}. {obstacles}")),
    }
}

fn failed(node: &NodeRecord, answer: Option<KmsAnswer>) -> AdminError {
    AdminError::TryAgain(match answer {
        Some(KmsAnswer::Failed(text)) => format!("{}: {text}", node.name),
        _ => format!("{} did not answer", node.name),
    })
}

impl Kms {
    /// The rotation that has not finished.
    pub(super) async fn rotation(&self) -> Result<Option<Rotation>, AdminError> {
        Ok(self.cluster.record(RecordTable::KMS, RECORD).await?.0)
    }

    pub(super) async fn rotate(
        &self,
        key: Option<String>,
        ignore_down: bool,
    ) -> Result<Rotation, AdminError> {
        let census = self.census().await?;
        let to = |to, created_by| Rotation {
            to,
            from: census.master.clone(),
            created_by,
            began: self.env.wall(),
            extensions: Extensions::default(),
        };
        let rotation = match (key, self.rotation().await?) {
            (Some(key), _) if key.len() > MASTER_KEY_NAME_BYTES_MAX => {
                let most = MASTER_KEY_NAME_BYTES_MAX;
                let text = format!("a master key's name has at most {most} bytes");
                return Err(AdminError::invalid(text));
            }
            (Some(key), _) => to(key, None),
            (None, Some(unfinished)) => unfinished,
            (None, None) => {
                let survey = self.survey_keys(&census.check()).await?;
                let (node, current) = (worker(&survey)?, census.master.clone());
                let new = match self.call_kms(node, KmsCall::Create { current }).await {
                    Some(KmsAnswer::Created(key)) => to(key, Some(node.name.clone())),
                    other => return Err(failed(node, other)),
                };
                // A concurrent rotation may have been first. Our key then stays unused.
                let first = |present: Option<Rotation>| Ok(present.or_else(|| Some(new.clone())));
                let stored = self
                    .cluster
                    .update_record(RecordTable::KMS, RECORD, first)
                    .await?;
                stored.unwrap_or(new)
            }
        };
        self.check_everywhere(&rotation, ignore_down).await?;
        let replace = |_: Option<Rotation>| Ok(Some(rotation.clone()));
        self.cluster
            .update_record(RecordTable::KMS, RECORD, replace)
            .await?;
        let (seen, master) = (census.master.clone(), rotation.to.clone());
        let command = RootCommand::Keys(KeyCommand::SetMaster { seen, master });
        match self.cluster.command(command).await? {
            RootOutcome::Done => Ok(rotation),
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        }
    }

    async fn check_everywhere(
        &self,
        rotation: &Rotation,
        ignore_down: bool,
    ) -> Result<(), AdminError> {
        let check = |probe| KmsCall::Check {
            master: Some(rotation.to.clone()),
            probe,
            rings: Vec::new(),
        };
        let judge = |survey: &KeySurvey| {
            worker(survey)?;
            let named = |(node, keys): &(NodeRecord, NodeKeys)| {
                Some(format!("{}: {}", node.name, obstacle(keys, ignore_down)?))
            };
            match &survey.iter().filter_map(named).collect::<Vec<_>>()[..] {
                [] => Ok(()),
                obstacles => Err(refusal(rotation, obstacles)),
            }
        };
        let own = self.survey_keys(&check(None)).await?;
        judge(&own)?;
        let probe = own.iter().find_map(|(_, keys)| probe_of(keys)).cloned();
        judge(&self.survey_keys(&check(probe)).await?)
    }

    /// The root takes no new ring under a former key, so none is left once a step finds none.
    pub(super) async fn rewrap(&self, master: String) -> Result<RewrapProgress, AdminError> {
        let census = self.census().await?;
        if census.master.as_ref() != Some(&master) {
            let text = "another rotation has changed the master key meanwhile";
            return Err(AdminError::Refused(RefusalKind::CHANGED, text.into()));
        }
        let survey = self.survey_keys(&census.check()).await?;
        let (node, is_ours) = (worker(&survey)?, |one: &Rotation| one.to == master);
        let call = KmsCall::Rewrap {
            master: master.clone(),
        };
        let mut progress = match self.call_kms(node, call).await {
            Some(KmsAnswer::Rewrapped(progress)) => progress,
            other => return Err(failed(node, other)),
        };
        Box::pin(
            self.secrets
                .rewrap_secrets_keys(node, &master, &mut progress),
        )
        .await?;
        if progress.left == 0 {
            let finish = |present: Option<Rotation>| Ok(present.filter(|one| !is_ours(one)));
            self.cluster
                .update_record(RecordTable::KMS, RECORD, finish)
                .await?;
        }
        Ok(progress)
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::KeyError;

    use super::*;

    #[test]
    fn only_a_node_that_is_marked_down_can_be_skipped() {
        let checked = |probe| NodeKeys::Checked {
            service: String::new(),
            probe,
        };
        for (keys, blocks) in [
            (checked(Ok(Vec::new())), [false, false]),
            (
                checked(Err(KeyError::UnknownKey("v2".into()))),
                [true, true],
            ),
            (NodeKeys::NotConfigured, [false, false]),
            (NodeKeys::Silent { is_down: false }, [true, true]),
            (NodeKeys::Silent { is_down: true }, [true, false]),
        ] {
            let found = [false, true].map(|ignore_down| obstacle(&keys, ignore_down).is_some());
            assert_eq!(found, blocks, "{keys:?}");
        }
    }
}
