//! One mail to the recipients of alerts.
//!
//! Invariant: the text of an alert is only ever in the body, and an error never quotes the password.

use std::time::Duration;

use hedgerow_admin::{MailSecurity, MailSettings};
use hedgerow_env::Env;
use hedgerow_protocol::WebhookUrl;
use hyper::http::uri::Authority;
use lettre::message::header::ContentType;
use lettre::transport::smtp::authentication::Credentials;
use lettre::{AsyncSmtpTransport, AsyncTransport as _, Tokio1Executor};

use super::message::Message;

/// From connecting until the server has taken the message.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// Of a server's reply, which is stored and shown.
const ERROR_CHARACTERS_MAX: usize = 300;

type Smtp = AsyncSmtpTransport<Tokio1Executor>;
type Error = Box<dyn std::error::Error + Send + Sync>;

pub(super) async fn send(env: &Env, url: &WebhookUrl, message: &Message<'_>) -> Result<(), String> {
    let settings = MailSettings::of(url).ok_or("the settings cannot be read")?;
    let id = format!("<{:016x}@hedgerow.invalid>", env.random("mail-id").bits());
    let sending = async {
        let mail = compose(&settings, message, id)?;
        // It reads the system's certificates.
        let smtp = env
            .blocking("mail-transport", move || transport(settings))
            .await?;
        Ok::<_, Error>(smtp.send(mail).await?)
    };
    match env.timeout(SEND_TIMEOUT, Box::pin(sending)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(error
            .to_string()
            .chars()
            .take(ERROR_CHARACTERS_MAX)
            .collect()),
        Err(_) => Err(format!("no answer within {} s", SEND_TIMEOUT.as_secs())),
    }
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

fn transport(settings: MailSettings) -> Result<Smtp, Error> {
    let server: Authority = settings.server.parse()?;
    let host = server.host().trim_matches(['[', ']']);
    let mut smtp = match settings.security {
        MailSecurity::None => Smtp::builder_dangerous(host),
        MailSecurity::Tls => Smtp::relay(host)?,
        _ => Smtp::starttls_relay(host)?,
    };
    if let Some(port) = server.port_u16() {
        smtp = smtp.port(port);
    }
    if let Some((user, password)) = settings.user.zip(settings.password) {
        smtp = smtp.credentials(Credentials::new(user, password));
    }
    Ok(smtp.build())
}
