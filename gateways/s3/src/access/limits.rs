//! Applies the limits of the caller's key and session to a request.

use hedgerow_iam::{Action, Verdict};

use super::Subject;
use super::facts::RequestFacts;
use crate::error::Result;
use crate::gateway::Call;

impl Call {
    /// What the caller's limits say of `action`, which has the name for the subject's version.
    pub(crate) fn verdict(&self, bucket: &str, action: Action, subject: Subject<'_>) -> Verdict {
        let caller = self.signed.as_ref().map(|signed| &signed.caller);
        let Some(caller) = caller.filter(|caller| caller.is_limited()) else {
            return Verdict::Allow;
        };
        let facts = RequestFacts {
            call: self,
            action,
            subject,
        };
        caller.decide(facts.query(bucket))
    }

    /// Refuses unless [`Call::verdict`] allows it.
    pub(crate) fn check_limits(
        &self,
        bucket: &str,
        action: Action,
        subject: Subject<'_>,
    ) -> Result {
        if self.verdict(bucket, action, subject) != Verdict::Allow {
            refuse!(
                AccessDenied,
                "the limits of the access key or session do not allow s3:{}",
                action.name()
            );
        }
        Ok(())
    }

    /// Whether the caller's limits let it know that a bucket exists. Clients ask that before they
    /// touch an object, also where they may list only one prefix.
    pub(crate) fn may_see(&self, bucket: &str) -> bool {
        let subject = Subject {
            prefix: Some(""),
            ..Subject::default()
        };
        let allows = |action| self.verdict(bucket, action, subject) == Verdict::Allow;
        allows(Action::GetBucketLocation) || allows(Action::ListBucket)
    }
}
