//! Erasure coding on the command line: its delay, its confirmation, and its lines in `show`.

use hedgerow_admin::{AdminClient, Coding, Node};
use hedgerow_env::{ByteCount, Scheme};
use hedgerow_protocol::{ERASURE_AFTER_SECONDS_MAX, NodeState};

use crate::{confirm, duration};

/// Parses `--erasure-after`.
pub(super) fn after_seconds(text: &str) -> Result<u32, String> {
    let seconds = u32::try_from(duration::parse_long(text)?.as_secs()).ok();
    let seconds = seconds.filter(|it| *it <= ERASURE_AFTER_SECONDS_MAX);
    seconds.ok_or_else(|| "use 1s to 365d".into())
}

/// Asks a person before data would be left without any redundancy for as long as a node is missing.
pub(super) async fn confirm_scheme(client: &AdminClient, scheme: Scheme) -> anyhow::Result<()> {
    if scheme.parity() > 1 || !confirm::is_interactive() {
        return Ok(());
    }
    // A tenant may not list the nodes, and gets the disk's warning instead.
    let Ok(status) = client.status().await else {
        return Ok(());
    };
    let keeps_data = |node: &&Node| {
        node.roles.contains(&"hblock") && !node.failed && node.state != NodeState::Draining
    };
    let nodes = status.nodes.iter().filter(keeps_data).count();
    if nodes != usize::from(scheme.width()) {
        return Ok(());
    }
    let consequence = format!(
        "With {scheme} on {nodes} nodes, the fragments of a lost node are not rebuilt until it is \
         replaced. Any further failure in that time loses data."
    );
    confirm::ask(&consequence, &format!("Use {scheme}?"))
}

/// The lines of `disk show` and `bucket show`.
pub(crate) fn fields(
    option: Option<(Scheme, u32)>,
    coding: Option<&Coding>,
) -> Vec<(&'static str, String)> {
    let setting = option.map_or("off".into(), |(scheme, seconds)| {
        format!(
            "{scheme}, after {}",
            duration::text(u64::from(seconds) * 1000)
        )
    });
    let mut fields = vec![("erasure coding", setting)];
    let Some(coding) = coding else {
        return fields;
    };
    let mut coded = ByteCount(coding.coded_bytes).to_string();
    if coding.coded_bytes > 0 {
        let ratio = coding.fragment_bytes as f64 / coding.coded_bytes as f64;
        let raw = ByteCount(coding.fragment_bytes);
        coded += &format!(" in {raw} of fragments ({ratio:.2} times)");
    }
    fields.extend([
        ("coded", coded),
        ("waiting", ByteCount(coding.waiting_bytes).to_string()),
        ("dead", ByteCount(coding.dead_bytes).to_string()),
    ]);
    fields.extend(coding.obstacle.clone().map(|text| ("held back by", text)));
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_is_from_a_second_to_a_year() {
        assert_eq!(["1s", "365d"].map(after_seconds), [Ok(1), Ok(31_536_000)]);
        for wrong in ["0s", "500ms", "366d", "200y", "60"] {
            assert!(after_seconds(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_ratio_is_the_measured_one() {
        let mut coding = Coding::default();
        assert!(!fields(None, Some(&coding))[1].1.contains("times"));
        (coding.coded_bytes, coding.fragment_bytes) = (100, 162);
        let shown = fields(Some((Scheme::FourPlusTwo, 3600)), Some(&coding));
        assert_eq!(shown[0].1, "4+2, after 1h");
        assert!(shown[1].1.ends_with("(1.62 times)"), "{shown:?}");
    }
}
