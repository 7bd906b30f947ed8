//! The series about mirrors. Every node reports them.
//!
//! Invariant: a lag is never understated. It is read anew for each scrape, and is infinite without
//! a finished point.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_admin::{Exposition, Mirror};
use hedgerow_env::Env;
use hedgerow_protocol::{AdminReply, AdminRequest, MirrorReply, MirrorRequest, Principal};

use crate::control::ControlPlane;

/// As long as a scrape waits for the cluster's status.
const WAIT: Duration = Duration::from_secs(2);

/// `None` if the mirrors could not be listed.
pub(super) async fn collect(env: &Env, control: Arc<dyn ControlPlane>) -> Option<Vec<Mirror>> {
    let request = AdminRequest::Mirrors(MirrorRequest::List(None).into());
    let listing = control.reply(Principal::local(), request);
    let AdminReply::Mirrors(reply) = env.timeout(WAIT, listing).await.ok()? else {
        return None;
    };
    match *reply {
        MirrorReply::Mirrors(reports) => Some(reports.iter().map(Mirror::from).collect()),
        MirrorReply::Compared(_) => None,
    }
}

pub(super) fn series(page: &mut Exposition, mirrors: Option<&[Mirror]>) {
    let help = "Whether this node could list the mirrors; if not, their series are missing.";
    page.gauge(
        "hedgerow_mirrors_up",
        help,
        &[],
        u8::from(mirrors.is_some()),
    );
    for mirror in mirrors.unwrap_or_default() {
        let labels = [("mirror", &*mirror.name), ("peer", &*mirror.peer)];
        let state = [
            labels[0],
            labels[1],
            ("role", mirror.role),
            ("state", mirror.state),
        ];
        let help = "1, with this cluster's role and the mirror's state as labels.";
        page.gauge("hedgerow_mirror_state", help, &state, 1);
        let help = "The age of the newest point that the secondary has finished; +Inf without one.";
        let lag = (mirror.lag_seconds).map_or_else(|| "+Inf".to_owned(), |lag| lag.to_string());
        page.gauge("hedgerow_mirror_lag_seconds", help, &labels, lag);
        let mut gauge = |name, help, value: u64| page.gauge(name, help, &labels, value);
        let help = "The lag that the interval explains.";
        gauge(
            "hedgerow_mirror_lag_limit_seconds",
            help,
            mirror.lag_limit_seconds,
        );
        let (help, is_up) = (
            "Whether the peer answers.",
            mirror.peer_silent_since.is_none(),
        );
        gauge("hedgerow_mirror_peer_up", help, is_up.into());
        let help = "Whether points cannot be taken or copied, in either cluster.";
        gauge("hedgerow_mirror_failing", help, mirror.failing.into());
        if let Some(bytes) = mirror.held_bytes {
            let help = "The overwritten data that snapshots keep, while the peer is overdue.";
            gauge("hedgerow_mirror_held_bytes", help, bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::WallTime;
    use hedgerow_protocol::{Extensions, MirrorRecord, MirrorReport};

    use super::*;

    fn text(mirrors: Option<&[Mirror]>) -> String {
        let mut page = Exposition::default();
        series(&mut page, mirrors);
        page.to_string()
    }

    #[test]
    fn neither_a_missing_point_nor_a_failed_listing_reads_as_healthy() {
        let mirrors = [Mirror::from(&MirrorReport {
            record: MirrorRecord::default(),
            now: WallTime(0),
            held_bytes: None,
            extensions: Extensions::default(),
        })];
        let page = text(Some(&mirrors[..]));
        assert!(page.contains(r#"hedgerow_mirror_lag_seconds{mirror="",peer=""} +Inf"#));
        assert!(!page.contains("held_bytes"));
        assert!(text(None).ends_with("hedgerow_mirrors_up 0\n"));
    }
}
