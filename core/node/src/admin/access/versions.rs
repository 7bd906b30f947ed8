//! What the audit log says of requests on the versions of objects.

use hedgerow_protocol::{VersionChoice, VersionRequest, WantedVersion};

use super::describe::Description;

fn id_of(version: VersionChoice) -> Option<String> {
    match version {
        VersionChoice::Current => None,
        VersionChoice::Null => Some("null".into()),
        VersionChoice::Exactly(stamp) => Some(stamp.to_string()),
    }
}

pub(super) fn describe(request: &VersionRequest) -> Option<Description> {
    match request {
        VersionRequest::List { .. } | VersionRequest::Restore { dry_run: true, .. } => None,
        VersionRequest::Read {
            bucket,
            key,
            version,
            ..
        } => Some(
            Description::named("object.read", &bucket.name)
                .given("version", id_of(*version))
                .with("key", key),
        ),
        VersionRequest::Restore { bucket, wanted, .. } => {
            let entry = Description::named("object.restore", &bucket.name);
            let entry = match wanted.version {
                WantedVersion::Undeleted => entry,
                WantedVersion::Named(version) => entry.given("version", id_of(version)),
                WantedVersion::AsOf(time) => entry.with("as_of", time),
            };
            let name = if wanted.is_prefix { "prefix" } else { "key" };
            Some((entry.flag("delete_newer", wanted.deletes_newer)).with(name, &wanted.name))
        }
    }
}
