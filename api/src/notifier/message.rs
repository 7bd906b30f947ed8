//! What is posted to the webhook or mailed, and when.

use hedgerow_admin::{Alert, FiringAlert, SCHEMA_VERSION, Severity};
use hedgerow_env::WallTime;
use quick_xml::escape::partial_escape;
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
    /// What the alerts' runbooks are relative to, if the node has a web UI.
    manual_url: Option<String>,
    firing: &'a [FiringAlert],
    started: Vec<&'a str>,
    silenced: Vec<&'a str>,
    resolved: Vec<&'a str>,
}

/// An alert counts as changed when its severity changes, and when a silence of it begins or ends.
fn key(firing: &FiringAlert) -> String {
    let state = match firing.alert.severity {
        _ if firing.silenced_until.is_some() => "silenced",
        Severity::Critical => "critical",
        Severity::Warning => "warning",
    };
    format!("{state}/{}", firing.alert.id)
}

pub(super) fn keys(alerts: &[FiringAlert]) -> Vec<String> {
    alerts.iter().map(key).collect()
}

fn ids(keys: &[String]) -> impl Iterator<Item = &str> {
    keys.iter().filter_map(|key| Some(key.split_once('/')?.1))
}

/// The first of `alerts`, which are the most urgent, as far as one message takes them.
///
/// A silenced alert is left out unless it was `delivered`: its receiver would take it for resolved.
pub(super) fn to_send(mut alerts: Vec<FiringAlert>, delivered: &[String]) -> Vec<FiringAlert> {
    alerts
        .retain(|one| one.silenced_until.is_none() || ids(delivered).any(|id| id == one.alert.id));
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

/// The address of an alert's runbook, or without a web UI its file in the package.
fn runbook(manual_url: Option<&str>, alert: &FiringAlert) -> String {
    let manual = manual_url.unwrap_or("/usr/share/doc/hedgerow/docs/");
    format!("{manual}{}", alert.runbook)
}

impl<'a> Message<'a> {
    /// For a receiver that was last told of the keys `delivered`.
    pub(super) fn new(
        cluster: &'a str,
        node: &'a str,
        web_url: Option<&str>,
        time: WallTime,
        delivered: &'a [String],
        firing: &'a [FiringAlert],
    ) -> Self {
        let manual_url = web_url.map(|url| format!("{url}/manual/"));
        let is_over = |id: &&str| firing.iter().all(|one| one.alert.id != *id);
        let resolved = Vec::from_iter(ids(delivered).filter(is_over));
        let mut lines = vec![format!(
            "Hedgerow cluster {cluster}: {} firing",
            firing.len()
        )];
        let (mut started, mut silenced) = (Vec::new(), Vec::new());
        for changed in firing.iter().filter(|one| !delivered.contains(&key(one))) {
            let Alert { id, message, .. } = &changed.alert;
            if let Some(until) = &changed.silenced_until {
                silenced.push(id.as_str());
                lines.push(format!("silenced until {until}: {id}"));
            } else {
                started.push(id.as_str());
                lines.push(format!("firing: {message}"));
                lines.push(format!(
                    "  runbook: {}",
                    runbook(manual_url.as_deref(), changed)
                ));
            }
        }
        lines.extend(resolved.iter().map(|id| format!("resolved: {id}")));
        Self {
            schema_version: SCHEMA_VERSION,
            cluster,
            node,
            time: time.to_string(),
            // Chat services read `&`, `<` and `>` as markup, such as `<!channel>`.
            text: partial_escape(lines.join("\n")).into_owned(),
            manual_url,
            firing,
            started,
            silenced,
            resolved,
        }
    }

    /// Its subject and its body as a mail.
    pub(super) fn to_mail(&self) -> (String, String) {
        let is_critical = |one: &&FiringAlert| one.alert.severity == Severity::Critical;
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
        for one in self.firing {
            let Alert {
                id, kind, message, ..
            } = &one.alert;
            let age = if self.started.contains(&&**id) {
                "new"
            } else {
                "still"
            };
            let level = if is_critical(&one) {
                "critical"
            } else {
                "warning"
            };
            lines.push(format!("{age}, {level}: {message} ({})", kind.name()));
            lines.extend(one.started_at.iter().map(|time| format!("  since {time}")));
            lines
                .extend((one.silenced_until.iter()).map(|time| format!("  silenced until {time}")));
            lines.push(format!(
                "  runbook: {}",
                runbook(self.manual_url.as_deref(), one)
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
    use hedgerow_protocol::{AlertLogReply, SilenceRecord};

    use super::*;

    fn alert(severity: Severity, subject: &str) -> FiringAlert {
        alert_under(&AlertLogReply::default(), severity, subject)
    }

    fn alert_under(log: &AlertLogReply, severity: Severity, subject: &str) -> FiringAlert {
        let message = format!("{subject} is full");
        FiringAlert::new(
            Alert::new(AlertKind::NearlyFull, severity, subject, message),
            log,
        )
    }

    #[test]
    fn a_silence_resolves_nothing_hides_no_escalation_and_ends_with_a_reminder() {
        let (mut log, mut silence) = (AlertLogReply::default(), SilenceRecord::default());
        silence.pattern = "nearly_full:a/*".into();
        log.silences.push(silence);
        let before = keys(&[alert(Severity::Warning, "a/known")]);
        let now = vec![
            alert_under(&log, Severity::Critical, "a/worse"),
            alert_under(&log, Severity::Warning, "a/known"),
            alert_under(&log, Severity::Warning, "a/new"),
        ];
        let now = to_send(now, &before);
        let message = Message::new("c1", "n1", Some("https://n1"), WallTime(0), &before, &now);
        assert_eq!(message.started, ["nearly_full:a/worse"]);
        assert_eq!(message.silenced, ["nearly_full:a/known"]);
        assert_eq!((message.firing.len(), message.resolved.len()), (2, 0));
        assert!(
            message
                .to_mail()
                .1
                .contains("https://n1/manual/operations/disks.md#")
        );

        let (before, later) = (keys(&now), [alert(Severity::Warning, "a/known")]);
        let message = Message::new("c1", "n1", None, WallTime(0), &before, &later);
        assert_eq!(message.started, ["nearly_full:a/known"]);
    }

    #[test]
    fn a_message_names_what_began_what_got_worse_and_what_ended() {
        let before = keys(&["a/p", "b/p", "c/p"].map(|pool| alert(Severity::Warning, pool)));
        let now = [
            alert(Severity::Critical, "a/p"),
            alert(Severity::Warning, "b/p"),
            alert(Severity::Warning, "<d>"),
        ];
        let message = Message::new("c1", "n1", None, WallTime(0), &before, &now);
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
