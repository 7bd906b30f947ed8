//! [`Gateway`]: routes each request, and turns its outcome into a response.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env, event};
use hedgerow_http::{Body, Client, Handler, Operation, Served};
use hedgerow_namespace::ObjectStore;
use hedgerow_protocol::{IoKind, RequestTrace};
use hyper::{Method, StatusCode, Uri};

use crate::auth::{self, Caller, Keystone, temp_url, token};
use crate::error::{Error, Result};
use crate::names::Names;
use crate::request::{Request, Target};
use crate::response::{self, Headers as _, Response};
use crate::session::Session;
use crate::{SwiftConfig, account, bulk, container, cors, info, object, text};

/// What all requests of one endpoint share.
pub(crate) struct Gateway {
    pub(crate) store: ObjectStore,
    pub(crate) names: Names,
    pub(crate) keystone: Option<Keystone>,
    /// Without a slash at its end.
    pub(crate) public_url: Option<String>,
    /// Random, so that the transaction ids of different processes differ.
    id_prefix: String,
    requests: AtomicU64,
}

impl Handler for Gateway {
    fn may_buffer_body(&self, request: &hyper::Request<Body>) -> bool {
        // A manifest is a PUT with a query.
        request.method() != hyper::Method::PUT || request.uri().query().is_some()
    }

    fn working_bytes(&self, request: &hyper::Request<Body>, body_bytes: u64) -> u64 {
        let query = request.uri().query().unwrap_or_default();
        let is_batch = query.contains("bulk-delete") || query.contains("multipart-manifest");
        // The names are copied out of the body, and once more into the report or the manifest.
        u64::from(is_batch) * (3 * body_bytes + crate::object::REQUESTS_BYTES)
    }

    fn has_title_case_headers(&self) -> bool {
        true
    }

    fn trace(&self, kind: IoKind) -> RequestTrace {
        self.store.service().trace(kind)
    }

    fn served(&self, request: &Served) {
        self.store.note_served(&request.facts, request.amounts());
        if let Some(change) = request.bucket_change() {
            self.store.service().audit_change(&request.facts, change);
        }
    }

    fn handle(
        self: Arc<Self>,
        client: Client,
        request: hyper::Request<Body>,
    ) -> BoxFuture<'static, Option<Response>> {
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let number = self.requests.fetch_add(1, Ordering::Relaxed);
            let id = format!("tx{}-{number:010x}", self.id_prefix);
            let (name, mut response) = match Request::parse(client, &head, &id) {
                Ok(request) => {
                    request
                        .scope
                        .notes
                        .note(|facts| facts.id = Some(id.clone()));
                    let request = Arc::new(request);
                    let outcome = self.route(&request, body).await;
                    let mut response = self.answer(&id, outcome)?;
                    self.annotate(&request, &mut response).await;
                    (operation(&request), response)
                }
                Err(error) => ("Invalid", self.answer(&id, Err(error))?),
            };
            if head.method == Method::HEAD {
                *response.body_mut() = response::whole(Bytes::new());
                if !response.status().is_success() {
                    response.set("content-length", 0);
                }
            }
            response.set("x-trans-id", &id);
            response.set("x-openstack-request-id", &id);
            response.extensions_mut().insert(Operation(name));
            if head.method == Method::OPTIONS || matches!(name, "HealthCheck" | "Info") {
                response.extensions_mut().insert(hedgerow_http::ForAnybody);
            }
            Some(response)
        })
    }
}

impl Gateway {
    pub(crate) fn new(
        store: ObjectStore,
        config: SwiftConfig,
    ) -> std::result::Result<Self, String> {
        if let Some(url) = &config.public_url {
            parse_url(url).ok_or("swift: the public URL must be like https://HOST[:PORT]")?;
        }
        let store = store.for_clients();
        let aliases = (config.keystone.as_ref()).map(|keystone| keystone.tenants.clone());
        let keystone = (config.keystone).map(|keystone| Keystone::new(store.env(), keystone));
        Ok(Self {
            names: Names::new(store.clone(), aliases.unwrap_or_default()),
            keystone: keystone.transpose()?,
            public_url: (config.public_url).map(|url| url.trim_end_matches('/').to_owned()),
            id_prefix: hex::encode(store.env().secret(10)),
            requests: AtomicU64::new(0),
            store,
        })
    }

    pub(crate) fn env(&self) -> &Env {
        self.store.env()
    }

    async fn route(self: &Arc<Self>, request: &Arc<Request>, body: Body) -> Result<Response> {
        let method = request.method.as_str();
        if let Some(service) = Service::at(&request.path) {
            return match (service, method) {
                (Service::Health, "GET" | "HEAD") => {
                    Ok(response::with_body(StatusCode::OK, "text/plain", "OK"))
                }
                (Service::Info, "GET" | "HEAD" | "OPTIONS") => info::get(self, request).await,
                (Service::Login, "GET" | "HEAD") => token::login(self, request).await,
                _ => Ok(not_allowed("GET, HEAD")),
            };
        }
        let target = Target::parse(&request.path)?;
        let names = (
            target.container.map(Into::into),
            target.object.map(Into::into),
        );
        request.scope.notes.note(|facts| {
            (facts.bucket, facts.object) = names;
            facts.owner =
                (target.account.strip_prefix(crate::names::ACCOUNT_PREFIX)).map(Into::into);
        });
        if method == "OPTIONS" {
            return cors::preflight(self, request, target).await;
        }
        let is_bulk = is_bulk_delete(request);
        let methods = allowed_methods(target);
        if !is_bulk && !methods.split(", ").any(|allowed| allowed == method) {
            return Ok(not_allowed(methods));
        }
        let caller = auth::authenticate(self, request, target).await?;
        request.scope.notes.note(|facts| caller.describe(facts));
        request.check_supported()?;
        let deletes_many = is_bulk || request.is_manifest("delete");
        request.check_change(target.object.is_some() && !deletes_many)?;
        let session = Session::new(Arc::clone(self), Arc::clone(request), caller);
        let tenant = session.tenant(target.account).await?;
        let owner = (tenant.id, tenant.logged_name());
        (request.scope.notes).note(|facts| (facts.payer, facts.owner) = owner);
        let mut response = match (target.container, target.object) {
            _ if is_bulk => bulk::delete(&session, &tenant, target.container, body).await,
            (Some(container), Some(key)) => {
                object::serve(&session, &tenant, container, key, body).await
            }
            (Some(container), None) => container::serve(&session, &tenant, container).await,
            (None, _) => account::serve(&session, &tenant, target.account).await,
        }?;
        if let (Caller::TempUrl(grant), Some(key)) = (session.caller(), target.object) {
            temp_url::adjust(grant, request, key, &mut response);
        }
        Ok(response)
    }

    fn answer(&self, id: &str, outcome: Result<Response>) -> Option<Response> {
        match outcome {
            Ok(response) => Some(response),
            Err(Error::Status(status, message)) => {
                if status == StatusCode::INTERNAL_SERVER_ERROR {
                    event!(self.env(), Warn, "swift", "{id} failed: {message:?}");
                }
                Some(response::failure(status, &message))
            }
            Err(Error::Unknown(reason)) => {
                event!(
                    self.env(),
                    Warn,
                    "swift",
                    "{id}: unknown outcome: {reason:?}"
                );
                None
            }
        }
    }

    /// Adds the headers that errors need too.
    async fn annotate(&self, request: &Request, response: &mut Response) {
        let target = Target::parse(&request.path).ok();
        if response.status() == StatusCode::UNAUTHORIZED {
            let realm = text::encode(target.map_or("unknown", |target| target.account));
            response.set("www-authenticate", format!("Swift realm=\"{realm}\""));
        }
        if let Some(target) = target.filter(|_| request.method != Method::OPTIONS) {
            cors::expose(self, request, target, response).await;
        }
    }
}

/// What is served beside the accounts.
#[derive(Clone, Copy)]
enum Service {
    Health,
    Info,
    Login,
}

impl Service {
    fn at(path: &str) -> Option<Self> {
        match path.trim_end_matches('/') {
            "/healthcheck" => Some(Self::Health),
            "/info" => Some(Self::Info),
            "/auth" | "/auth/v1" | "/auth/v1.0" => Some(Self::Login),
            _ => None,
        }
    }
}

/// An HTTP or HTTPS URL without a user or a query.
pub(crate) fn parse_url(url: &str) -> Option<Uri> {
    let uri: Uri = url.parse().ok()?;
    let is_http = matches!(uri.scheme_str(), Some("http" | "https"));
    let has_user = uri.authority()?.as_str().contains('@');
    (is_http && !has_user && uri.query().is_none()).then_some(uri)
}

pub(crate) fn allowed_methods(target: Target<'_>) -> &'static str {
    match (target.container, target.object) {
        (None, _) => "GET, HEAD, POST, OPTIONS",
        (Some(_), None) => "GET, HEAD, PUT, POST, DELETE, OPTIONS",
        (Some(_), Some(_)) => "GET, HEAD, PUT, POST, DELETE, COPY, OPTIONS",
    }
}

fn not_allowed(methods: &str) -> Response {
    let message = format!("the methods of this resource are {methods}");
    let mut response = response::failure(StatusCode::METHOD_NOT_ALLOWED, &message);
    response.set("allow", methods);
    response
}

fn is_bulk_delete(request: &Request) -> bool {
    request.parameter("bulk-delete").is_some()
        && matches!(request.method, Method::POST | Method::DELETE)
}

/// The name that metrics count a request under.
fn operation(request: &Request) -> &'static str {
    let target = match (Service::at(&request.path), Target::parse(&request.path)) {
        (Some(Service::Health), _) => return "HealthCheck",
        (Some(Service::Info), _) => return "Info",
        (Some(Service::Login), _) => return "Authenticate",
        (None, Err(_)) => return "Invalid",
        (None, Ok(target)) => target,
    };
    let [account, container, object] = match request.method.as_str() {
        _ if is_bulk_delete(request) => return "BulkDelete",
        "OPTIONS" => return "Options",
        "GET" => ["GetAccount", "GetContainer", "GetObject"],
        "HEAD" => ["HeadAccount", "HeadContainer", "HeadObject"],
        "POST" => ["PostAccount", "PostContainer", "PostObject"],
        "PUT" if request.header("x-copy-from").is_some() => {
            ["Invalid", "PutContainer", "CopyObject"]
        }
        "PUT" => ["Invalid", "PutContainer", "PutObject"],
        "DELETE" => ["Invalid", "DeleteContainer", "DeleteObject"],
        "COPY" => ["Invalid", "Invalid", "CopyObject"],
        _ => return "Invalid",
    };
    match (target.container, target.object) {
        (None, _) => account,
        (Some(_), None) => container,
        (Some(_), Some(_)) => object,
    }
}
