//! What is posted to the webhook or mailed, and when.

use hedgerow_admin::{Alert, SCHEMA_VERSION, Severity};
use hedgerow_env::WallTime;
use serde::Serialize;

/// The keys of one message's alerts, so that they fit in the webhook's record.
const KEYS_BYTES_MAX: usize = 10 << 10;

/// The body of a post (docs/operations/alerts.md).
#[derive(Debug, Serialize)]
pub(super) struct Message<'a> {
    schema_version: u32,
    cluster: &'a str,
    node: &'a str,
    time: String,
    /// A summary under the key that chat services show.
    text: String,
    firing: &'a [Alert],
    started: Vec<&'a str>,
    resolved: Vec<&'a str>,
}

/// An alert that becomes more or less severe counts as a change.
fn key(alert: &Alert) -> String {
    match alert.severity {
        Severity::Critical => format!("critical/{}", alert.id),
        Severity::Warning => format!("warning/{}", alert.id),
    }
}

pub(super) fn keys(alerts: &[Alert]) -> Vec<String> {
    alerts.iter().map(key).collect()
}

/// The first of `alerts`, which are the most urgent, as far as one message takes them.
pub(super) fn bounded(mut alerts: Vec<Alert>) -> Vec<Alert> {
    let mut bytes = 0;
    alerts.retain(|alert| {
        bytes += key(alert).len() + 3;
        bytes <= KEYS_BYTES_MAX
    });
    alerts
}

/// Whether some alert has begun or ended since `delivered`, in both of the last two looks.
pub(super) fn has_changed(delivered: &[String], previous: &[String], present: &[String]) -> bool {
    let has_begun = |key| !delivered.contains(key) && previous.contains(key);
    let has_ended = |key| !present.contains(key) && !previous.contains(key);
    present.iter().any(has_begun) || delivered.iter().any(has_ended)
}

impl<'a> Message<'a> {
    /// For a receiver that was last told of the keys `delivered`.
    pub(super) fn new(
        cluster: &'a str,
        node: &'a str,
        time: WallTime,
        delivered: &'a [String],
        firing: &'a [Alert],
    ) -> Self {
        let started = firing
            .iter()
            .filter(|alert| !delivered.contains(&key(alert)));
        let ids = delivered
            .iter()
            .filter_map(|key| Some(key.split_once('/')?.1));
        let resolved: Vec<&str> = ids
            .filter(|id| firing.iter().all(|alert| alert.id != *id))
            .collect();
        let mut lines = vec![format!(
            "Hedgerow cluster {cluster}: {} firing",
            firing.len()
        )];
        lines.extend(
            started
                .clone()
                .map(|alert| format!("firing: {}", alert.message)),
        );
        lines.extend(resolved.iter().map(|id| format!("resolved: {id}")));
        Self {
            schema_version: SCHEMA_VERSION,
            cluster,
            node,
            time: time.to_string(),
            // Chat services read these three as markup, such as `<!channel>`.
            text: lines
                .join("\n")
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;"),
            firing,
            started: started.map(|alert| alert.id.as_str()).collect(),
            resolved,
        }
    }

    /// Its subject and its body as a mail.
    pub(super) fn to_mail(&self) -> (String, String) {
        let is_critical = |alert: &&Alert| alert.severity == Severity::Critical;
        let state = match (
            self.firing.len(),
            self.firing.iter().filter(is_critical).count(),
        ) {
            (0, _) => "no alerts".to_owned(),
            (all, 0) => format!("{all} firing"),
            (all, critical) => format!("{all} firing, {critical} critical"),
        };
        let (cluster, node, time) = (self.cluster, self.node, &self.time);
        let mut lines = vec![format!(
            "Cluster {cluster}, as {node} saw it at {time}: {state}.\n"
        )];
        for alert in self.firing {
            let age = if self.started.contains(&&*alert.id) {
                "new"
            } else {
                "still"
            };
            let level = if is_critical(&alert) {
                "critical"
            } else {
                "warning"
            };
            lines.push(format!(
                "{age}, {level}: {} ({})",
                alert.message,
                alert.kind.name()
            ));
        }
        lines.extend(self.resolved.iter().map(|id| format!("resolved: {id}")));
        (
            format!("Hedgerow cluster {cluster:.8}: {state}"),
            lines.join("\n"),
        )
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_admin::AlertKind;

    use super::*;

    fn alert(severity: Severity, subject: &str) -> Alert {
        Alert::new(
            AlertKind::NearlyFull,
            severity,
            subject,
            format!("{subject} is full"),
        )
    }

    #[test]
    fn a_message_names_what_began_what_got_worse_and_what_ended() {
        let before = keys(&["a/p", "b/p", "c/p"].map(|pool| alert(Severity::Warning, pool)));
        let now = [
            alert(Severity::Critical, "a/p"),
            alert(Severity::Warning, "b/p"),
            alert(Severity::Warning, "<d>"),
        ];
        let message = Message::new("c1", "n1", WallTime(0), &before, &now);
        assert_eq!(message.started, ["nearly_full:a/p", "nearly_full:<d>"]);
        assert_eq!(message.resolved, ["nearly_full:c/p"]);
        assert!(message.text.contains("firing: &lt;d&gt; is full"));
    }

    #[test]
    fn a_blip_is_not_posted_and_does_not_hold_up_a_lasting_change() {
        let (a, b) = (&["a".to_owned()][..], &["b".to_owned()][..]);
        assert!(!has_changed(&[], &[], a));
        assert!(!has_changed(a, a, &[]));
        assert!(has_changed(&[], a, &[a, b].concat()));
        assert!(has_changed(a, b, &[]));
    }
}
