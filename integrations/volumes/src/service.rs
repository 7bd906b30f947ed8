//! What both programs need to run as a service: a runtime, a Unix socket and signals.
//!
//! Invariant: a call runs to its end even if the caller hangs up, so it never gives up its
//! volume's lock while a command still runs.

use std::fs::Permissions;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse as _, Response};
use tokio::net::{UnixListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

const POLL: Duration = Duration::from_millis(250);
/// Calls wait for the cluster or a command, and compute little.
const THREADS: usize = 2;

/// Runs `program` until it ends, or until SIGTERM or SIGINT. Mounts and sessions outlive it, and
/// the platform repeats a call that was cut short.
pub(crate) fn run(name: &str, program: impl Future<Output = anyhow::Result<()>>) -> ExitCode {
    let until_signal = async {
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            ended = program => ended,
            _ = terminate.recv() => Ok(()),
            _ = tokio::signal::ctrl_c() => Ok(()),
        }
    };
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(THREADS).enable_all().build();
    let ended = runtime.map_err(anyhow::Error::from).and_then(|runtime| {
        let ended = runtime.block_on(until_signal);
        // A thread may hang in a file system whose server is gone.
        runtime.shutdown_background();
        ended
    });
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{name}: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Replaces the socket of a process that has ended, and prints `ready PATH`.
pub(crate) async fn listen(path: &Path) -> anyhow::Result<UnixListener> {
    let binding = async {
        if let Ok(found) = path.symlink_metadata() {
            ensure!(found.file_type().is_socket(), "it exists, and is no socket");
            let is_stale = UnixStream::connect(path).await.is_err();
            ensure!(is_stale, "another process listens there");
            std::fs::remove_file(path)?;
        }
        std::fs::create_dir_all(path.parent().unwrap_or(path))?;
        let listener = UnixListener::bind(path)?;
        std::fs::set_permissions(path, Permissions::from_mode(0o600))?;
        anyhow::Ok(listener)
    };
    let listener = binding.await.with_context(|| path.display().to_string())?;
    println!("ready {}", path.display());
    Ok(listener)
}

/// Runs each call in a task of its own.
pub(crate) fn uncancellable(router: Router) -> Router {
    async fn detach(request: Request, next: Next) -> Response {
        let response = tokio::spawn(next.run(request)).await;
        response.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
    }
    router.layer(from_fn(detach))
}

/// The deadline of a loop that polls.
pub(crate) struct Patience(Instant);

impl Patience {
    pub(crate) fn new(limit: Duration) -> Self {
        Self(Instant::now() + limit)
    }

    /// Pauses, and returns whether there is time for another try.
    pub(crate) async fn wait(&self) -> bool {
        tokio::time::sleep(POLL).await;
        Instant::now() < self.0
    }
}
