//! [`Gateway`]: takes a request from its head to its response.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hedgerow_env::{BoxFuture, Env};
use hedgerow_http::{Body, BodyError, Client, Handler, Served};
use hedgerow_namespace::{Bucket, ObjectStore};
use hedgerow_protocol::{
    AccessKeyView, EventOrigin, IoKind, RequestScope, RequestTrace, UploadMethod, check_bucket_name,
};
use hedgerow_swift::LargeObjects;
use http_body_util::BodyExt as _;
use hyper::{Method, Uri};

use crate::error::Result;
use crate::operations::{self, cors};
use crate::request::Request;
use crate::response::{self, Response, SetHeader as _};
use crate::routes::Operation;
use crate::signature::{self, Signed};
use crate::sts::{Issuers, Roles};
use crate::text::percent_encode;
use crate::xml::DECLARATION;
use crate::{S3Config, S3Options};

/// How long a copy stays silent. Clients give up after a minute without a byte.
const SILENCE_MAX: Duration = Duration::from_secs(15);

pub(crate) struct Gateway {
    pub(crate) store: ObjectStore,
    pub(crate) config: S3Config,
    pub(crate) options: S3Options,
    pub(crate) large_objects: LargeObjects,
    pub(crate) issuers: Issuers,
    pub(crate) roles: Roles,
    next_request_id: AtomicU64,
}

/// An authenticated request.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) client: Client,
    pub(crate) operation: Operation,
    pub(crate) request: Request,
    /// What the response has in `x-amz-request-id`.
    id: String,
    /// `None` if it is anonymous.
    pub(crate) signed: Option<Signed>,
}

impl Call {
    pub(crate) fn caller(&self) -> Option<&AccessKeyView> {
        self.signed.as_ref().map(|signed| signed.caller.key())
    }

    /// What the events of its changes say about it.
    pub(crate) fn origin(&self) -> EventOrigin {
        let mut origin = EventOrigin::default();
        origin.method = match self.operation {
            Operation::PostObject => UploadMethod::Post,
            Operation::CopyObject => UploadMethod::Copy,
            _ => UploadMethod::Put,
        };
        origin.principal = self.caller().map(|key| key.id.clone()).unwrap_or_default();
        let address = self.client.address.map(|ip| ip.to_canonical().to_string());
        (origin.address, origin.request_id) = (address.unwrap_or_default(), self.id.clone());
        origin
    }

    pub(crate) fn env(&self) -> &Env {
        self.gateway.store.env()
    }

    /// The URL of the request's key, in the style of the request.
    pub(crate) fn object_url(&self) -> String {
        let request = &self.request;
        let scheme = if self.client.is_secure {
            "https"
        } else {
            "http"
        };
        let host = request.header("host").unwrap_or_default();
        let key = percent_encode(&request.key);
        match request.is_virtual_host {
            true => format!("{scheme}://{host}/{key}"),
            false => format!("{scheme}://{host}/{}/{key}", request.bucket),
        }
    }
}

impl Handler for Gateway {
    fn trace(&self, kind: IoKind) -> RequestTrace {
        self.store.service().trace(kind)
    }

    fn served(&self, request: &Served) {
        self.store.note_served(&request.facts, request.amounts());
        if let Some(change) = request.bucket_change() {
            self.store.service().audit_change(&request.facts, change);
        }
    }

    fn working_bytes(&self, request: &hyper::Request<Body>, body_bytes: u64) -> u64 {
        let is_named = |wanted: &str| {
            let mut parameters = request.uri().query().unwrap_or_default().split('&');
            parameters.any(|it| it.split('=').next() == Some(wanted))
        };
        match *request.method() {
            Method::POST if is_named("delete") => {
                crate::xml::parsing_bytes(body_bytes) + operations::DELETIONS_BYTES
            }
            Method::POST if is_named("uploadId") => crate::xml::parsing_bytes(body_bytes),
            _ => 0,
        }
    }

    fn handle(
        self: Arc<Self>,
        client: Client,
        request: hyper::Request<Body>,
    ) -> BoxFuture<'static, Option<Response>> {
        Box::pin(async move {
            let id = format!(
                "{:016X}",
                self.next_request_id.fetch_add(1, Ordering::Relaxed)
            );
            let mut labels = Labels {
                operation: "Unknown",
                cors: Vec::new(),
            };
            let scope = request.extensions().get::<RequestScope>();
            let notes = scope.map(|scope| scope.notes.clone()).unwrap_or_default();
            notes.note(|facts| facts.id = Some(id.clone()));
            let mut response = match self.respond(client, request, &id, &mut labels).await {
                Ok(response) => response,
                Err(error) if error.is_unknown => return None,
                Err(error) => {
                    notes.note(|facts| facts.error = Some(error.code.as_str().into()));
                    error.into_response(&id)
                }
            };
            response.set("x-amz-request-id", id);
            for (name, value) in labels.cors {
                response.set(name, value);
            }
            let operation = hedgerow_http::Operation(labels.operation);
            response.extensions_mut().insert(operation);
            Some(response)
        })
    }
}

/// What a response gets whether or not the request succeeds.
struct Labels {
    operation: &'static str,
    cors: cors::Headers,
}

impl Gateway {
    pub(crate) fn new(
        store: ObjectStore,
        config: S3Config,
        options: S3Options,
    ) -> std::result::Result<Self, String> {
        let store = store.for_clients();
        let first = store.env().random("s3-request-id").bits();
        Ok(Self {
            issuers: Issuers::new(store.env(), &options.issuers)?,
            roles: Roles::default(),
            large_objects: LargeObjects::new(store.clone()),
            store,
            config,
            options,
            next_request_id: AtomicU64::new(first),
        })
    }

    /// The bucket `name`, for `request`.
    pub(crate) async fn bucket(&self, name: &str, request: &Request) -> Result<Bucket> {
        check_bucket_name(name).map_err(|reason| error!(InvalidBucketName, "{reason}"))?;
        let store = self.store.within(&request.scope);
        let bucket = store.bucket(name).await?;
        if name == request.bucket {
            let disk = &bucket.entry().disk;
            let owner = (disk.record.tenant, disk.labels().tenant);
            (request.scope.notes).note(|facts| (facts.payer, facts.owner) = owner);
        }
        Ok(bucket)
    }

    async fn respond(
        self: Arc<Self>,
        client: Client,
        request: hyper::Request<Body>,
        id: &str,
        labels: &mut Labels,
    ) -> Result<Response> {
        let (parts, body) = request.into_parts();
        let request = Request::parse(&parts, &self.config.domains)?;
        request.note_names();
        if request.method == Method::OPTIONS {
            labels.operation = "Preflight";
            labels.cors = cors::preflight(&self, &request).await?;
            return Ok(response::ok());
        }
        if crate::sts::is_meant(&request) {
            let serving = crate::sts::serve(&self, (request, &parts.uri), body, id);
            let (operation, response) = Box::pin(serving).await;
            labels.operation = operation;
            return Ok(response);
        }
        labels.cors = cors::headers(&self, &request).await;
        let operation = Operation::of(&request)?;
        labels.operation = operation.name();
        let call = self
            .authenticate((client, id), operation, request, &parts.uri)
            .await?;
        let env = call.env().clone();
        let work = Box::pin(operations::serve(call, body));
        match operation {
            Operation::CopyObject | Operation::UploadPartCopy => keep_alive(env, work, id).await,
            _ => work.await,
        }
    }

    async fn authenticate(
        self: Arc<Self>,
        (client, id): (Client, &str),
        operation: Operation,
        mut request: Request,
        uri: &Uri,
    ) -> Result<Call> {
        let mut signed = None;
        // A form is signed by its fields.
        if operation != Operation::PostObject {
            signed = signature::authenticate(&self, &mut request, uri).await?;
            (request.scope.notes).note(|facts| facts.is_authenticated = signed.is_some());
        }
        Ok(Call {
            gateway: self,
            client,
            operation,
            request,
            id: id.into(),
            signed,
        })
    }
}

/// Answers a slow copy as S3 does: with status 200, white space while it runs, and then its result
/// or its error.
async fn keep_alive(
    env: Env,
    mut work: BoxFuture<'static, Result<Response>>,
    id: &str,
) -> Result<Response> {
    if let Ok(outcome) = env.timeout(SILENCE_MAX, &mut work).await {
        return outcome;
    }
    let rest = stream::try_unfold(Some((env, work, id.to_owned())), |state| async move {
        let Some((env, mut work, id)) = state else {
            return Ok(None);
        };
        let response = match env.timeout(SILENCE_MAX, &mut work).await {
            Err(_) => return Ok(Some((Bytes::from(" "), Some((env, work, id))))),
            Ok(Ok(response)) => response,
            Ok(Err(error)) if error.is_unknown => return Err(BodyError::Broken(error.message)),
            Ok(Err(error)) => error.into_response(&id),
        };
        let document = response.into_body().collect().await?.to_bytes();
        Ok(Some((document.slice(DECLARATION.len()..), None)))
    });
    let first = stream::iter([Ok(Bytes::from(DECLARATION))]);
    let mut response = Response::new(response::stream(first.chain(rest)));
    response.set("content-type", "application/xml");
    Ok(response)
}
