//! DELETE of an object, and of a static large object with its segments.
//!
//! Invariant: a manifest is deleted after its segments, so a request that fails can be repeated.

use std::collections::BTreeSet;

use hedgerow_iam::Action;
use hedgerow_namespace::Bucket;
use hedgerow_protocol::{
    DeleteObject, ObjectError, ObjectRange, Precondition, VersionChoice, Versioning,
};
use hyper::StatusCode;

use super::manifest::{self, Segment, Segments, Summary};
use super::{Place, conditions, versions};
use crate::auth::Level;
use crate::bulk::Report;
use crate::error::{Error, Result};
use crate::listing::Format;
use crate::response::{self, Headers as _, Response};
use crate::session::Session;
use crate::text;

/// Objects that one request deletes with a manifest. Their names are kept in memory.
const SEGMENTS_MAX: usize = 10_000;

pub(super) async fn delete(session: &Session, place: Place<'_>) -> Result<Response> {
    let request = &session.request;
    let bucket = place.open(session, Action::DeleteObject).await?;
    let version = versions::requested(session, place.tenant, Level::Full)?;
    let mut precondition = conditions::for_change(request)?;
    if let Some(given) = request.header("x-if-delete-at") {
        let given = text::number(given);
        let given = given.ok_or_else(|| Error::bad_request("Non-integer X-If-Delete-At"))?;
        let head = bucket.head(place.key, version).await?;
        if head.attributes.expires.map(|time| time.0 / 1000) != Some(given) {
            return Err(Error::precondition("the object has another X-Delete-At"));
        }
        precondition.stamp = Some(head.stamp);
    }
    if version == VersionChoice::Current && bucket.config().versioning != Versioning::Enabled {
        remove(&bucket, place.key, precondition).await?;
        return Ok(response::empty(StatusCode::NO_CONTENT));
    }
    delete_version(&bucket, (place.key, version), precondition).await
}

/// As in Swift, deleting the current version leaves a marker even where there was no object.
async fn delete_version(
    bucket: &Bucket,
    (key, version): (&str, VersionChoice),
    precondition: Precondition,
) -> Result<Response> {
    let request = DeleteObject {
        key: key.into(),
        version,
        precondition,
        ..DeleteObject::default()
    };
    let done = bucket.delete(request).await?;
    let mut response =
        match done.found || done.marker.is_some() && version != VersionChoice::Current {
            true => response::empty(StatusCode::NO_CONTENT),
            false => response::failure(StatusCode::NOT_FOUND, "no such object"),
        };
    match (done.marker, version) {
        (Some(marker), _) => {
            response.set(versions::HEADER, versions::id(marker.stamp, marker.is_null))
        }
        (None, VersionChoice::Exactly(stamp)) => response.set(versions::HEADER, stamp),
        (None, _) => {}
    }
    Ok(response)
}

/// Deletes an object. Unlike in S3, it is an error if there is none.
pub(crate) async fn remove(bucket: &Bucket, key: &str, precondition: Precondition) -> Result<()> {
    if bucket.config().versioning != Versioning::Off {
        // A request that is answered 404 should leave no delete marker.
        bucket.head(key, VersionChoice::Current).await?;
    }
    let request = DeleteObject {
        key: key.into(),
        precondition,
        ..DeleteObject::default()
    };
    if bucket.delete(request).await?.found {
        Ok(())
    } else {
        Err(Error::not_found("no such object"))
    }
}

/// Serves `multipart-manifest=delete`.
pub(super) async fn with_segments(session: &Session, place: Place<'_>) -> Result<Response> {
    let format = Format::accepted(&session.request)?;
    let bucket = place.open(session, Action::DeleteObject).await?;
    let version = versions::requested(session, place.tenant, Level::Full)?;
    // Another version's segments are named, not versioned, so the current one may use them too.
    if version != VersionChoice::Current
        && let Ok(current) = bucket.head(place.key, VersionChoice::Current).await
        && Summary::of(&current).is_some()
        && bucket.head(place.key, version).await?.stamp != current.stamp
    {
        return Err(Error::conflict(
            "the current version may share these segments: delete only the manifest",
        ));
    }
    let mut report = Report::default();
    let mut memory = bucket.store().expansion();
    match collect(session, (place, version), &mut memory).await {
        Ok(mut rounds) => {
            let named = rounds.pop_if(|_| version != VersionChoice::Current);
            for objects in rounds {
                if !report.has_errors() {
                    report
                        .delete_objects(session, place.tenant, objects)
                        .await?;
                }
            }
            if named.is_some() && !report.has_errors() {
                let deleted =
                    delete_version(&bucket, (place.key, version), Precondition::default());
                report.record(place.key, deleted.await.map(drop))?;
            }
        }
        Err(error) if error.is_not_found() => report.record(place.key, Err(error))?,
        Err(error) => return Err(error),
    }
    Ok(report.into_response(format))
}

/// The objects to delete, in rounds: the plain segments, then the manifests from the deepest up.
async fn collect(
    session: &Session,
    (place, mut version): (Place<'_>, VersionChoice),
    memory: &mut hedgerow_env::Expansion,
) -> Result<Vec<Vec<(String, String)>>> {
    let top = (place.container.to_owned(), place.key.to_owned());
    let mut seen = BTreeSet::from([top.clone()]);
    let (mut plain, mut rounds, mut level) = (Vec::new(), Vec::new(), vec![top]);
    while !level.is_empty() {
        let mut below = Vec::new();
        for (container, key) in &level {
            let manifest = Place {
                container,
                key,
                ..place
            };
            let segments = match segments_of(session, manifest, std::mem::take(&mut version)).await
            {
                Ok(Some(segments)) => segments,
                Ok(None) if rounds.is_empty() => {
                    return Err(Error::bad_request("Not an SLO manifest"));
                }
                Err(error) if rounds.is_empty() || !error.is_not_found() => return Err(error),
                Ok(None) | Err(_) => continue,
            };
            for segment in segments.list {
                let Segment::Object(object) = segment else {
                    continue;
                };
                let name = (object.container, object.key);
                let bytes = 2 * (size_of_val(&name) + name.0.len() + name.1.len());
                memory.add(bytes).map_err(ObjectError::from)?;
                match (seen.insert(name.clone()), object.is_manifest) {
                    (false, _) => {}
                    (true, false) => plain.push(name),
                    (true, true) => below.push(name),
                }
            }
            if seen.len() > SEGMENTS_MAX {
                return Err(Error::too_large(format!(
                    "one request deletes at most {SEGMENTS_MAX} segments: delete the nested \
                     manifests first"
                )));
            }
        }
        rounds.push(std::mem::replace(&mut level, below));
    }
    rounds.push(plain);
    rounds.reverse();
    Ok(rounds)
}

/// `None` if the object is no static large object.
async fn segments_of(
    session: &Session,
    place: Place<'_>,
    version: VersionChoice,
) -> Result<Option<Segments>> {
    let bucket = place.open(session, Action::GetObject).await?;
    let download = (bucket.get(place.key, version, ObjectRange::All)).await?;
    if Summary::of(download.head()).is_none() {
        return Ok(None);
    }
    // Its segments are its contents.
    if (download.head().attributes).is_locked(session.env().cluster_time().earliest) {
        return Err(ObjectError::Locked.into());
    }
    manifest::load(download, bucket.store()).await.map(Some)
}
