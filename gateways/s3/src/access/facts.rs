//! [`RequestFacts`]: what the conditions of a policy can test of an S3 request.

use hedgerow_iam::{Action, Fact, FactValue, Facts, HEADERS, Query};
use hedgerow_protocol::{Attributes, VersionChoice};

use super::Subject;
use crate::gateway::Call;
use crate::request::Request;
use crate::routes::Operation;

/// Each header that describes the object is kept in a note of its upload, with this before its name.
const UPLOAD_NOTE_PREFIX: &str = "s3.header.";

fn describes_object(header: &str) -> bool {
    !matches!(
        header,
        "if-match" | "if-none-match" | "x-amz-content-sha256"
    ) && HEADERS.contains(&header)
}

pub(super) fn remember_headers(request: &Request, upload: &mut Attributes) {
    for (name, value) in request
        .headers
        .iter()
        .filter(|(name, _)| describes_object(name))
    {
        upload
            .notes
            .insert(format!("{UPLOAD_NOTE_PREFIX}{name}"), value.clone());
    }
}

/// One action of a request.
pub(super) struct RequestFacts<'a> {
    pub(super) call: &'a Call,
    pub(super) action: Action,
    pub(super) subject: Subject<'a>,
}

impl Facts for RequestFacts<'_> {
    fn value(&self, fact: &Fact) -> FactValue {
        self.exists(fact).then(|| self.of(fact)).flatten().into()
    }
}

impl RequestFacts<'_> {
    pub(super) fn query<'a>(&'a self, bucket: &'a str) -> Query<'a> {
        Query {
            action: self.action,
            bucket,
            key: self.subject.key,
            facts: self,
        }
    }

    /// A fact exists only where it has an effect. Otherwise a caller could meet a condition by adding,
    /// say, a prefix to a read.
    fn exists(&self, fact: &Fact) -> bool {
        use Action as A;
        let (requested, action, subject) =
            (self.call.operation.action(), self.action, self.subject);
        let lists = action.is_listing();
        let writes = requested == A::PutObject && !action.is_read();
        match fact {
            Fact::Prefix => lists,
            Fact::Parameter(_) => lists && subject.prefix.is_none(),
            Fact::Header("referer" | "user-agent" | "x-amz-content-sha256") => true,
            Fact::Header("if-match") => writes || requested == A::DeleteObject,
            Fact::Header(name) if *name == "x-amz-acl" || name.starts_with("x-amz-grant-") => {
                writes || matches!(requested, A::PutObjectAcl | A::PutBucketAcl)
            }
            Fact::Header(_) | Fact::CopySource | Fact::CreatesObject => writes,
            Fact::RequestTag(_) => writes || requested == A::PutObjectTagging,
            Fact::VersionId => !subject.key.is_empty() && action != A::ListMultipartUploadParts,
            _ => true,
        }
    }

    fn of(&self, fact: &Fact) -> Option<String> {
        let (call, request, subject) = (self.call, &self.call.request, self.subject);
        Some(match fact {
            Fact::SourceIp => call.client.address?.to_canonical().to_string(),
            Fact::SecureTransport => call.client.is_secure.to_string(),
            Fact::CurrentTime => call.env().cluster_time().estimate.to_string(),
            Fact::EpochTime => (call.env().cluster_time().estimate.0 / 1000).to_string(),
            Fact::Header(name) if call.operation.continues_upload() && describes_object(name) => {
                subject
                    .object?
                    .notes
                    .get(&format!("{UPLOAD_NOTE_PREFIX}{name}"))?
                    .clone()
            }
            Fact::Header("if-match") => subject.if_match.or(request.header("if-match"))?.into(),
            Fact::Header(name) => request.header(name)?.into(),
            Fact::CreatesObject => {
                use Operation as O;
                (!matches!(
                    call.operation,
                    O::CreateMultipartUpload | O::UploadPart | O::UploadPartCopy
                ))
                .to_string()
            }
            // Decoded, so that no other spelling of a source escapes a Deny.
            Fact::CopySource => {
                let source = request.copy_source().ok()?;
                format!("{}/{}", source.bucket, source.key)
            }
            Fact::Prefix => subject.prefix.or(request.parameter("prefix"))?.into(),
            Fact::Parameter(name) => request.parameter(name)?.into(),
            Fact::VersionId => match subject.version {
                VersionChoice::Current => return None,
                VersionChoice::Null => "null".into(),
                VersionChoice::Exactly(stamp) => stamp.to_string(),
            },
            Fact::ExistingTag(name) => subject.object?.tags.get(name)?.clone(),
            Fact::RequestTag(name) => subject.tags?.get(name)?.clone(),
            _ => return None,
        })
    }
}
