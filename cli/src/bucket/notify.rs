//! The commands `hedgerow bucket notify ...`.
//!
//! Does not: merge concurrent edits. Each command reads the bucket's rules, and replaces them all.

use clap::{Args, Subcommand};
use hedgerow_admin::{
    AdminError, BucketSetting, BucketSettings, EVENT_GROUPS, ErrorCode, NotificationRule,
};
use serde_json::json;

use super::text;
use crate::client::Session;
use crate::out::say;
use crate::render;

/// `hedgerow bucket notify ...`
#[derive(Subcommand, Debug)]
pub(crate) enum NotifyCommand {
    /// Send a bucket's events to a destination that `hedgerow destination set` has defined
    Add(AddRule),
    /// List a bucket's notification rules, and show its queue of undelivered events
    List {
        /// The bucket's name
        name: String,
    },
    /// Remove a rule. Queued events are still delivered. If their destination is gone, removing its
    /// last rule discards them
    Remove {
        /// The bucket's name
        name: String,
        /// The rule's id, as `bucket notify list` shows it
        id: String,
    },
}

/// `hedgerow bucket notify add`
#[derive(Args, Debug)]
pub(crate) struct AddRule {
    /// The bucket's name
    name: String,
    /// The destination's name
    destination: String,
    /// Any of created, removed and expired, or S3's names such as s3:ObjectCreated:Put, separated
    /// by commas
    #[arg(long, value_delimiter = ',', value_parser = event)]
    #[arg(default_value = "created,removed,expired")]
    events: Vec<String>,
    /// Only keys that begin with this
    #[arg(long)]
    prefix: Option<String>,
    /// Only keys that end with this
    #[arg(long)]
    suffix: Option<String>,
    /// The rule's id, which its events carry as configurationId [default: a random one]
    #[arg(long)]
    id: Option<String>,
}

/// S3's name for what was typed.
fn event(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    match (EVENT_GROUPS.iter()).find(|(short, _)| short.eq_ignore_ascii_case(text)) {
        Some((_, full)) => Ok((*full).into()),
        None if text.starts_with("s3:") => Ok(text.into()),
        None => Err("use created, removed, expired, or a name such as s3:ObjectCreated:Put"),
    }
}

impl AddRule {
    /// Adds nothing if `rules` has the same rule, so that a script can run twice.
    fn add_to(self, rules: &mut Vec<NotificationRule>) -> Result<(), AdminError> {
        let mut new = NotificationRule::default();
        (new.destination, new.events) = (self.destination, self.events);
        new.prefix = Some(self.prefix.unwrap_or_default());
        new.suffix = Some(self.suffix.unwrap_or_default());
        for rule in &*rules {
            new.id = self.id.clone().or_else(|| rule.id.clone());
            if *rule == new {
                return Ok(());
            }
            if let Some(id) = self.id.as_ref().filter(|_| rule.id == self.id) {
                let text = format!("another rule has the id {id:?}: remove that rule first");
                return Err(AdminError::new(ErrorCode::Exists, text));
            }
        }
        new.id = self.id;
        rules.push(new);
        Ok(())
    }
}

pub(super) async fn run(session: &Session, command: NotifyCommand) -> anyhow::Result<()> {
    let (NotifyCommand::Add(AddRule { name, .. })
    | NotifyCommand::List { name }
    | NotifyCommand::Remove { name, .. }) = &command;
    let bucket = super::find(session, name).await?;
    let mut settings = super::settings(session, name).await?;
    let mut rules = settings.notifications.clone();
    match command {
        NotifyCommand::List { .. } => {}
        NotifyCommand::Add(rule) => rule.add_to(&mut rules)?,
        NotifyCommand::Remove { name, id } => {
            rules.retain(|rule| rule.id.as_ref() != Some(&id));
            if rules == settings.notifications {
                let list = (session.options).command_line(&format!("bucket notify list {name}"));
                let text = format!("{name} has no rule with the id {id:?}; `{list}` shows them");
                return Err(AdminError::new(ErrorCode::NotFound, text).into());
            }
        }
    }
    if rules != settings.notifications {
        let setting = BucketSetting::Notifications(rules);
        let client = session.client.if_unchanged(Some(&settings.etag));
        let changing = client.configure_bucket(&bucket, setting);
        settings = session.wait("changing the rules", changing).await?;
    }
    print(session, &bucket.name, &settings);
    Ok(())
}

fn print(session: &Session, name: &str, settings: &BucketSettings) {
    let (rules, warnings) = (&settings.notifications, &settings.warnings);
    if session.options.json {
        let queue = &settings.event_queue;
        let document =
            json!({ "notifications": rules, "event_queue": queue, "warnings": warnings });
        return say!("{}", render::json(&document));
    }
    if rules.is_empty() {
        let add = (session.options).command_line(&format!("bucket notify add {name} DESTINATION"));
        say!("{name} has no notification rules; to add one, run `{add}`");
    } else {
        say!("{}", text::rule_table(rules));
    }
    if !rules.is_empty() || settings.event_queue.queued > 0 {
        let queue = render::fields(text::queue_fields(&settings.event_queue));
        say!("\n{queue}");
    }
    if !warnings.is_empty() {
        say!("{}", render::warnings(warnings).trim_start());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_rule_is_added_once_and_an_id_is_not_taken_over() {
        let add = |rules: &mut _, id: Option<&str>, typed| {
            let rule = AddRule {
                name: "photos".into(),
                destination: "hook".into(),
                events: vec![event(typed).unwrap()],
                prefix: None,
                suffix: None,
                id: id.map(Into::into),
            };
            rule.add_to(rules).map_err(|error| error.code)
        };
        let mut rules = Vec::new();
        assert_eq!(add(&mut rules, Some("a"), "created"), Ok(()));
        assert_eq!(add(&mut rules, Some("a"), " Created"), Ok(()));
        assert_eq!(add(&mut rules, None, "s3:ObjectCreated:*"), Ok(()));
        assert_eq!(
            add(&mut rules, Some("a"), "removed"),
            Err(ErrorCode::Exists)
        );
        assert_eq!(rules.len(), 1);
        assert_eq!(add(&mut rules, None, "removed"), Ok(()));
        assert_eq!(rules[1].id, None);
        assert!(event("put").is_err());
    }
}
