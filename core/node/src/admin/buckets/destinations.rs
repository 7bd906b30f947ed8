//! The destinations of buckets' events: their records, by name.
//!
//! Invariants: only an admin's request sets a URL (`access/roles.rs`); no reply has more of it than
//! its host, and a tenant's has not even that.

use hedgerow_admin::etag;
use hedgerow_env::TenantId;
use hedgerow_namespace::events::test_message;
use hedgerow_protocol::{
    BucketReply, DESTINATIONS_MAX, DestinationRecord, DestinationRequest, DestinationView,
    Expectation, Principal, RecordTable, RefusalKind, Webhook, check_label,
};

use super::Buckets;
use crate::admin::cluster::check_extensions;
use crate::control::AdminError;

const TABLE: RecordTable = RecordTable::DESTINATIONS;

fn check_name(name: &str) -> Result<(), AdminError> {
    check_label("destination", name, "").map_err(AdminError::invalid)
}

impl Buckets {
    pub(super) async fn answer_destinations(
        &self,
        principal: &Principal,
        request: DestinationRequest,
        expected: &Expectation,
    ) -> Result<BucketReply, AdminError> {
        match request {
            DestinationRequest::List => self.list_destinations(principal.tenant()).await,
            DestinationRequest::Set {
                name,
                webhook,
                tenant,
            } => {
                self.set_destination(principal, name, *webhook, tenant, expected)
                    .await
            }
            DestinationRequest::Delete { name } => {
                check_name(&name)?;
                self.replace_destination(&name, None, expected).await?;
                Ok(BucketReply::Done)
            }
            DestinationRequest::Test { name } => self.test_destination(&name).await,
        }
    }

    /// The destination of this name, with its secrets as they are stored. Linearizable.
    pub(in crate::admin) async fn stored_destination(
        &self,
        name: &str,
    ) -> Result<Option<DestinationRecord>, AdminError> {
        check_name(name)?;
        let (record, _) = self
            .cluster
            .record::<DestinationRecord>(TABLE, name.as_bytes())
            .await?;
        (record.iter()).try_for_each(|record| check_extensions(&record.view.extensions))?;
        Ok(record)
    }

    /// As [`Self::stored_destination`], with its secrets in the clear.
    pub(in crate::admin) async fn destination(
        &self,
        name: &str,
    ) -> Result<Option<DestinationRecord>, AdminError> {
        let mut record = self.stored_destination(name).await?;
        if let Some(record) = &mut record {
            self.secrets.unwrap_secrets(record).await?;
        }
        Ok(record)
    }

    /// Refuses to delete a tenant while a destination is reserved for it.
    pub(in crate::admin) async fn check_no_destination_for(
        &self,
        tenant: TenantId,
    ) -> Result<(), AdminError> {
        for (_, DestinationRecord { view, .. }) in self.cluster.records(TABLE, &[]).await? {
            if let Some((_, owner)) = view.tenant.filter(|(only, _)| *only == tenant) {
                let name = view.name;
                let text = format!(
                    "destination {name} is reserved for tenant {owner}: run `hedgerow destination \
                     delete {name}` first"
                );
                return Err(AdminError::Refused(RefusalKind::IN_USE, text));
            }
        }
        Ok(())
    }

    async fn list_destinations(&self, owner: Option<TenantId>) -> Result<BucketReply, AdminError> {
        let records = self
            .cluster
            .records::<DestinationRecord>(TABLE, &[])
            .await?;
        let mut views: Vec<_> = records.into_iter().map(|(_, record)| record.view).collect();
        if let Some(owner) = owner {
            views.retain(|view| view.serves(owner));
            for view in &mut views {
                view.host.clear();
                view.changed_by.clear();
            }
        }
        Ok(BucketReply::Destinations(views))
    }

    async fn set_destination(
        &self,
        principal: &Principal,
        name: String,
        webhook: Webhook,
        tenant: Option<String>,
        expected: &Expectation,
    ) -> Result<BucketReply, AdminError> {
        check_name(&name)?;
        webhook.check().map_err(AdminError::invalid)?;
        let mut view = DestinationView::default();
        view.tenant = self
            .lookup
            .listed_tenant(None, tenant.as_deref())
            .await?
            .zip(tenant);
        (view.changed, view.changed_by) = (self.env.wall(), principal.name.clone());
        (view.name, view.host) = (name, webhook.url.redacted());
        let all = self
            .cluster
            .records::<DestinationRecord>(TABLE, &[])
            .await?;
        if all.len() >= DESTINATIONS_MAX && !all.iter().any(|(_, it)| it.view.name == view.name) {
            let text = format!("a cluster has at most {DESTINATIONS_MAX} destinations");
            return Err(AdminError::Refused(RefusalKind::QUOTA_EXCEEDED, text));
        }
        let mut record = DestinationRecord { webhook, view };
        self.secrets.wrap_given(&mut record).await?;
        let view = record.view.clone();
        self.replace_destination(&view.name, Some(record), expected)
            .await?;
        Ok(BucketReply::Destinations(vec![view]))
    }

    async fn replace_destination(
        &self,
        name: &str,
        wanted: Option<DestinationRecord>,
        expected: &Expectation,
    ) -> Result<(), AdminError> {
        let tag_of = |it: Option<DestinationRecord>| it.map(|it| etag::destination(&it.view));
        let (row, what) = ((TABLE, name.as_bytes()), format!("destination {name}"));
        self.cluster
            .replace_record(row, wanted, (expected, &what), tag_of)
            .await?;
        Ok(())
    }

    async fn test_destination(&self, name: &str) -> Result<BucketReply, AdminError> {
        let Some(record) = self.destination(name).await? else {
            let text = format!(
                "no destination is called {name} (CLI: `hedgerow destination list` shows \
                     them)"
            );
            return Err(AdminError::Refused(RefusalKind::NOT_FOUND, text));
        };
        let message = test_message(self.env.cluster_time().estimate);
        match self.webhooks.post(&record.webhook, message).await {
            Ok(()) => Ok(BucketReply::Done),
            Err(reason) => Err(AdminError::Refused(
                RefusalKind::OTHER,
                format!("{name} did not accept the test event: {reason}"),
            )),
        }
    }
}
