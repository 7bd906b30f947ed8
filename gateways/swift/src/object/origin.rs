//! [`Origin`]: who reads a large object, which decides the segments that may be opened.

use std::sync::Arc;

use hedgerow_env::TenantId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_iam::Action;
use hedgerow_namespace::Bucket;
use hedgerow_protocol::{ObjectHead, RequestScope};

use super::foreign::SegmentGuard;
use crate::error::{Error, Result};
use crate::limits::{Intent, name_of};
use crate::names::{Names, Tenant};
use crate::session::{Access, Session};

/// With the account that has the segments.
pub(super) enum Origin {
    Swift(Session, Tenant),
    /// A client of another protocol, under that one's rules.
    Foreign(Arc<Names>, (TenantId, RequestScope), Arc<dyn SegmentGuard>),
}

impl Origin {
    pub(super) fn of(session: &Session, tenant: &Tenant) -> Self {
        Self::Swift(session.clone(), tenant.clone())
    }

    /// A container to read from. Each object must also pass [`Origin::check_read`].
    pub(super) async fn open(&self, container: &str) -> Result<Bucket> {
        match self {
            Self::Swift(session, tenant) => {
                session
                    .open(tenant, container, Access::Read, Intent::CheckedLater)
                    .await
            }
            Self::Foreign(names, (tenant, scope), _) => {
                (names.bucket_within(*tenant, container, scope).await?)
                    .ok_or_else(|| Error::not_found("no such container"))
            }
        }
    }

    /// A container in which `prefix` may be listed.
    pub(super) async fn open_to_list(&self, container: &str, prefix: &str) -> Result<Bucket> {
        match self {
            Self::Swift(session, tenant) => {
                session
                    .open(
                        tenant,
                        container,
                        Access::List,
                        Intent::Do(Action::ListBucket, prefix),
                    )
                    .await
            }
            Self::Foreign(.., guard) => {
                let bucket = self.open(container).await?;
                guard
                    .check_list(&bucket, prefix)
                    .map_err(Error::forbidden)?;
                Ok(bucket)
            }
        }
    }

    pub(super) fn check_read(&self, bucket: &Bucket, head: &ObjectHead) -> Result<()> {
        match self {
            Self::Swift(..) if active(Mutant::SegmentsEscapeKeyLimits) => Ok(()),
            Self::Swift(session, _) => {
                session.check_limits(name_of(bucket), Action::GetObject, &head.key)
            }
            Self::Foreign(.., guard) => guard.check_read(bucket, head).map_err(Error::forbidden),
        }
    }
}
