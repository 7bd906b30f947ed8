//! One mail to the recipients of alerts.
//!
//! Invariants: the text of an alert is only ever in the body, and an error never quotes the
//! password. A recipient that the server refuses does not keep the mail from the others.

use std::time::Duration;

use hedgerow_admin::{MailSecurity, MailSettings};
use hedgerow_env::Env;
use hedgerow_protocol::WebhookUrl;
use hyper::http::uri::Authority;
use lettre::message::header::ContentType;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt, Rset};
use lettre::transport::smtp::extension::ClientId;
use lettre::transport::smtp::response::{Response, Severity};
use lettre::transport::smtp::{SMTP_PORT, SUBMISSION_PORT, SUBMISSIONS_PORT};

use super::message::Message;

/// From connecting until the server has taken the message.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// The outcome is known before QUIT, so its reply is not worth a long wait.
const QUIT_TIMEOUT: Duration = Duration::from_secs(2);
/// Of a server's reply, which is stored and shown.
const ERROR_CHARACTERS_MAX: usize = 300;

const SECURITY_HINT: &str = "Check that the kind of security (CLI: --security) fits the port";

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The server's negative reply for one recipient.
pub(super) struct Refusal {
    pub(super) address: String,
    /// A 4xx reply, such as that of greylisting: a retry may succeed.
    pub(super) is_transient: bool,
    reply: String,
}

/// What the server did with a mail.
pub(super) struct Outcome {
    /// Whether it took the mail for at least one recipient.
    pub(super) is_accepted: bool,
    pub(super) refusals: Vec<Refusal>,
}

/// Names the refused recipients, with the reply for the first. `None` if there are none.
pub(super) fn describe(refusals: &[Refusal]) -> Option<String> {
    let reply = &refusals.first()?.reply;
    let addresses = Vec::from_iter(refusals.iter().map(|it| &*it.address)).join(", ");
    let text = format!("the server refused {addresses}: {reply}");
    Some(shortened(&text))
}

fn shortened(text: &str) -> String {
    text.chars().take(ERROR_CHARACTERS_MAX).collect()
}

/// Mails `message` to the recipients in `url`, or to those in `only`.
pub(super) async fn send(
    env: &Env,
    url: &WebhookUrl,
    only: Option<&[String]>,
    message: &Message<'_>,
) -> Result<Outcome, String> {
    let settings = MailSettings::of(url).ok_or("the settings cannot be read")?;
    let id = format!("<{:016x}@hedgerow.invalid>", env.random("mail-id").bits());
    let sending = async {
        let mail = compose(&settings, message, id)?.formatted();
        let mut smtp = connect(env, &settings).await?;
        let recipients = only.unwrap_or(&settings.to);
        let outcome = deliver(&mut smtp, &settings.from, recipients, &mail).await;
        Ok::<_, Error>((smtp, outcome))
    };
    let outcome = match env.timeout(SEND_TIMEOUT, Box::pin(sending)).await {
        Ok(Ok((mut smtp, outcome))) => {
            env.timeout(QUIT_TIMEOUT, Box::pin(smtp.abort())).await.ok();
            outcome
        }
        Ok(Err(error)) => Err(error),
        Err(_) => {
            let seconds = SEND_TIMEOUT.as_secs();
            return Err(format!("no answer within {seconds} s. {SECURITY_HINT}"));
        }
    };
    outcome.map_err(|error| shortened(&error.to_string()))
}

fn compose(
    settings: &MailSettings,
    message: &Message<'_>,
    id: String,
) -> Result<lettre::Message, Error> {
    let mut mail = lettre::Message::builder()
        .from(settings.from.parse()?)
        .message_id(Some(id));
    for address in &settings.to {
        mail = mail.to(address.parse()?);
    }
    let (subject, body) = message.to_mail();
    Ok(mail
        .subject(subject)
        .header(ContentType::TEXT_PLAIN)
        .body(body)?)
}

/// Whether rustls has read a greeting in plain text.
fn is_plain_greeting(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |it| it.source());
    let io = causes.find_map(|it| it.downcast_ref::<std::io::Error>());
    matches!(
        io.and_then(|io| io.get_ref()?.downcast_ref()),
        Some(rustls::Error::InvalidMessage(
            rustls::InvalidMessage::InvalidContentType
        ))
    )
}

/// Returns a connection that is secured and logged in as `settings` say.
async fn connect(env: &Env, settings: &MailSettings) -> Result<AsyncSmtpConnection, Error> {
    let server: Authority = settings.server.parse()?;
    let host = server.host().trim_matches(['[', ']']);
    let (security, domain) = (settings.security, host.to_owned());
    // It reads the system's certificates and the host's name.
    let prepare = move || {
        let tls = (security != MailSecurity::None).then(|| TlsParameters::new(domain));
        (tls.transpose(), own_name())
    };
    let (tls, hello) = env.blocking("mail-transport", prepare).await;
    let (port, implicit_tls, start_tls) = match security {
        MailSecurity::None => (SMTP_PORT, None, None),
        MailSecurity::Tls => (SUBMISSIONS_PORT, tls?, None),
        _ => (SUBMISSION_PORT, None, tls?),
    };
    let address = (host, server.port_u16().unwrap_or(port));
    let connecting = AsyncSmtpConnection::connect_tokio1(address, None, &hello, implicit_tls, None);
    let mut smtp = connecting
        .await
        .map_err(|error| match is_plain_greeting(&error) {
            true => format!("the server does not begin with TLS. {SECURITY_HINT}"),
            false => error.to_string(),
        })?;
    if let Some(tls) = start_tls {
        smtp.starttls(tls, &hello).await?;
    }
    if let (Some(user), Some(password)) = (&settings.user, &settings.password) {
        let credentials = Credentials::new(user.clone(), password.clone());
        smtp.auth(DEFAULT_MECHANISMS, &credentials).await?;
    }
    Ok(smtp)
}

/// Some servers accept every recipient, and then refuse the mail because of one. Each then gets
/// a transaction of its own.
async fn deliver(
    smtp: &mut AsyncSmtpConnection,
    from: &str,
    recipients: &[String],
    mail: &[u8],
) -> Result<Outcome, Error> {
    let is_permanent = |error: &Error| {
        let reply = error.downcast_ref::<lettre::transport::smtp::Error>();
        reply.is_some_and(lettre::transport::smtp::Error::is_permanent)
    };
    let first_error = match transact(smtp, from, recipients, mail).await {
        Err(error) if recipients.len() > 1 && is_permanent(&error) => error,
        outcome => return outcome,
    };
    let mut refusals = Vec::new();
    for address in recipients {
        let attempt = async {
            smtp.command(Rset).await?;
            transact(smtp, from, std::slice::from_ref(address), mail).await
        };
        match attempt.await {
            Ok(outcome) => refusals.extend(outcome.refusals),
            Err(error) => refusals.push(Refusal {
                address: address.clone(),
                is_transient: !is_permanent(&error),
                reply: error.to_string(),
            }),
        }
    }
    match refusals.len() < recipients.len() {
        true => Ok(Outcome {
            is_accepted: true,
            refusals,
        }),
        false => Err(first_error),
    }
}

/// One mail transaction (RFC 5321 3.3). lettre's own does not tell which recipients were refused.
/// The addresses and the encoded mail are ASCII, so it needs no extension.
async fn transact(
    smtp: &mut AsyncSmtpConnection,
    from: &str,
    recipients: &[String],
    mail: &[u8],
) -> Result<Outcome, Error> {
    let sender = Mail::new(Some(from.parse()?), Vec::new());
    smtp.command(sender).await?;
    let mut refusals = Vec::new();
    for address in recipients {
        let recipient = Rcpt::new(address.parse()?, Vec::new());
        match smtp.command(recipient).await {
            Ok(_) => {}
            Err(error) if error.is_transient() || error.is_permanent() => refusals.push(Refusal {
                address: address.clone(),
                is_transient: error.is_transient(),
                reply: error.to_string(),
            }),
            Err(error) => return Err(error.into()),
        }
    }
    let is_accepted = refusals.len() < recipients.len();
    if is_accepted {
        check_reply(&smtp.command(Data).await?, Severity::PositiveIntermediate)?;
        check_reply(&smtp.message(mail).await?, Severity::PositiveCompletion)?;
    }
    Ok(Outcome {
        is_accepted,
        refusals,
    })
}

/// A positive reply of another class answers another command, so the connection is out of step.
fn check_reply(reply: &Response, expected: Severity) -> Result<(), Error> {
    if reply.code().severity == expected {
        return Ok(());
    }
    Err(format!("unexpected reply code {}", reply.code()).into())
}

/// The argument of EHLO, which RFC 5321 4.1.4 wants to be the host's name.
fn own_name() -> ClientId {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let name = full_name(&read("/proc/sys/kernel/hostname"), &read("/etc/hosts"));
    name.map_or_else(ClientId::default, ClientId::Domain)
}

/// `name`, with its domain if the text of `/etc/hosts` has one. `None` if it is no domain name.
fn full_name(name: &str, hosts: &str) -> Option<String> {
    let name = name.trim();
    let is_label = |label: &str| {
        !label.is_empty() && (label.bytes()).all(|it| it.is_ascii_alphanumeric() || it == b'-')
    };
    let entries = hosts.lines().filter_map(|line| line.split('#').next());
    let names = entries.flat_map(|entry| entry.split_whitespace().skip(1));
    let qualified = names.filter(|it| it.split_once('.').is_some_and(|(host, _)| host == name));
    let mut candidates = qualified.chain([name]);
    let found = candidates.find(|it| it.split('.').all(is_label));
    found.map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use hedgerow_env::WallTime;
    use hedgerow_net::testing::MemoryNetwork;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// Serves one session, and returns its commands. It knows no `left@`, defers `grey@`, and refuses
    /// any mail with `late@` after its data.
    async fn serve(listener: TcpListener) -> Vec<String> {
        let (reader, mut writer) = listener.accept().await.unwrap().0.into_split();
        let (mut lines, mut commands) = (BufReader::new(reader).lines(), Vec::new());
        writer.write_all(b"220 mail.test\r\n").await.unwrap();
        while let Some(line) = lines.next_line().await.unwrap() {
            let reply = match &*line {
                "DATA" => {
                    writer.write_all(b"354 go on\r\n").await.unwrap();
                    while lines.next_line().await.unwrap().unwrap() != "." {}
                    let mut own = commands
                        .iter()
                        .rev()
                        .take_while(|it: &&String| it.starts_with("RCPT"));
                    match own.any(|it| it.contains("<late@")) {
                        true => "554 no such mailbox\r\n",
                        false => "250 queued\r\n",
                    }
                }
                line if line.contains("<left@") => "550 user unknown\r\n",
                line if line.contains("<grey@") => "451 try later\r\n",
                _ => "250 ok\r\n",
            };
            writer.write_all(reply.as_bytes()).await.unwrap();
            commands.push(line);
        }
        commands
    }

    async fn mail_to(query: &str, only: Option<&[String]>) -> (Outcome, Vec<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        let url = WebhookUrl(format!("smtp://{server}?from=a@x.test&{query}"));
        let env = MemoryNetwork::new(1).env();
        let message = Message::new("c1", "n1", None, WallTime(0), &[], &[]);
        let sending = send(&env, &url, only, &message);
        let (outcome, commands) = futures_util::future::join(sending, serve(listener)).await;
        (outcome.unwrap(), commands)
    }

    #[tokio::test]
    async fn refused_recipients_are_named_and_the_others_get_the_mail() {
        let all = "to=left@x.test&to=ops@x.test&to=grey@x.test";
        let (outcome, commands) = mail_to(all, None).await;
        assert!(outcome.is_accepted);
        assert_eq!(commands[0], format!("EHLO {}", own_name()));
        assert_eq!(commands[3], "RCPT TO:<ops@x.test>");
        assert_eq!(commands[5..], ["DATA", "QUIT"]);
        let transient = Vec::from_iter(outcome.refusals.iter().map(|it| it.is_transient));
        assert_eq!(transient, [false, true]);
        let text = describe(&outcome.refusals).unwrap();
        assert!(text.contains("left@x.test, grey@x.test") && text.contains("user unknown"));

        let (retry, commands) = mail_to(all, Some(&["grey@x.test".to_owned()])).await;
        assert!(!retry.is_accepted);
        assert_eq!(commands[2..], ["RCPT TO:<grey@x.test>", "QUIT"]);
    }

    #[tokio::test]
    async fn a_refusal_after_the_data_is_traced_to_its_recipient() {
        let (outcome, _) = mail_to("to=late@x.test&to=ops@x.test", None).await;
        assert!(outcome.is_accepted);
        let text = describe(&outcome.refusals).unwrap();
        assert!(
            text.starts_with("the server refused late@x.test: "),
            "{text}"
        );
    }

    /// The error of a mail with this `security`, if the server sends `greeting` in plain text.
    async fn failure(security: &str, greeting: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        let url = WebhookUrl(format!("{security}://{server}?from=a@x.test&to=b@x.test"));
        let env = MemoryNetwork::new(1).env();
        let message = Message::new("c1", "n1", None, WallTime(0), &[], &[]);
        let greet = async {
            let mut stream = listener.accept().await.unwrap().0;
            stream.write_all(greeting.as_bytes()).await.unwrap();
            stream
        };
        let sent = futures_util::future::join(send(&env, &url, None, &message), greet).await;
        sent.0.err().unwrap()
    }

    #[tokio::test]
    async fn only_a_failed_handshake_says_that_the_server_lacks_tls() {
        let plain = failure("smtps", "220 mail.test\r\n").await;
        assert!(plain.contains("does not begin with TLS"), "{plain}");
        let refused = failure("smtp", "554 InvalidContentType\r\n").await;
        assert!(refused.contains("554"), "{refused}");
    }

    #[test]
    fn the_greeting_has_the_hosts_full_name() {
        let hosts = "127.0.0.1 localhost # n2.old.test\n10.0.0.1 n1.example.org n1\n";
        for (name, full) in [
            ("n1\n", Some("n1.example.org")),
            ("n2\n", Some("n2")),
            ("n1.other.test", Some("n1.other.test")),
            ("(none)", None),
            ("", None),
        ] {
            assert_eq!(full_name(name, hosts).as_deref(), full);
        }
    }
}
