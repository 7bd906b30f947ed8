//! The check `alerts`: whether the last mail and the last post to the webhook were delivered.

use hedgerow_admin::{AdminClient, AdminError};
use hedgerow_protocol::InspectionFinding as Finding;

use super::warning;

const CHECK: &str = "alerts";

pub(super) async fn check(client: &AdminClient) -> Vec<Finding> {
    let mail = client.mail().await.map(|it| it.error);
    let webhook = client.webhook().await.map(|it| it.error);
    let findings = [finding("mail", mail), finding("webhook", webhook)];
    findings.into_iter().flatten().collect()
}

/// `last` has the error of the receiver's last delivery, if that failed.
fn finding(receiver: &str, last: Result<Option<String>, AdminError>) -> Option<Finding> {
    match last {
        Ok(error) => Some(warning(
            CHECK,
            format!("the last delivery by {receiver} failed: {}", error?),
            format!("mend the receiver, or set it again with `hedgerow alert {receiver}`"),
        )),
        Err(error) => Some(warning(
            CHECK,
            format!("the state of delivery by {receiver} cannot be read: {error}"),
            "run `hedgerow doctor` again",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_delivery_is_a_finding_with_its_cause() {
        let refused = finding("mail", Ok(Some("the server refused left@x".into()))).unwrap();
        assert!(refused.message.contains("left@x") && refused.cure.contains("alert mail"));
        assert_eq!(finding("mail", Ok(None)), None);
    }
}
