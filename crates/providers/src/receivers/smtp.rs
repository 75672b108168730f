//! One delivery by SMTP. It uses the connection of `lettre` and not its transport, whose errors do not show whether the
//! text of the mail was sent.

use std::net::SocketAddr;

use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, Certificate, CertificateStore, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::ClientId;
use lettre::transport::smtp::response::{Response, Severity};
use percent_encoding::percent_decode_str;

use super::target::Target;
use crate::exchange::{dial, host};
use crate::probe::{Deadline, Dialer, handshake_failure};
use crate::probe_error::cause;

/// The reply to DATA that asks for the text (RFC 5321, 4.2.2).
const START_MAIL_INPUT: u16 = 354;

pub(super) struct Connection {
    server: SocketAddr,
    smtp: AsyncSmtpConnection,
}

/// Why a command did not succeed.
pub(super) enum SmtpError {
    /// 4xx, or no answer: later it may succeed.
    Transient(String),
    /// 5xx, or something that no later attempt will change.
    Permanent(String),
}

impl Connection {
    /// Connects, greets the server as `name`, and logs in. Only a target without credentials may do without TLS.
    pub(super) async fn open(
        dialer: &Dialer,
        target: &Target,
        name: &str,
        deadline: Deadline,
    ) -> Result<Self, SmtpError> {
        let url = &target.url;
        let dialed = dial(dialer, url, target.ca_file.as_deref(), deadline).await.map_err(SmtpError::Transient)?;
        let (server, name) = (dialed.address, ClientId::Domain(name.to_owned()));
        let greeted = AsyncSmtpConnection::connect_with_transport(Box::new(dialed.stream), &name).await;
        let mut connection = Self { server, smtp: greeted.map_err(|error| classify(server, &error))? };
        if target.is_plain_mail() {
            return Ok(connection);
        }
        if url.scheme() == "smtp" {
            connection.start_tls(tls_parameters(dialer, target).await.map_err(SmtpError::Transient)?, &name).await?;
        }
        if !url.username().is_empty() {
            let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
            let credentials = Credentials::new(decode(url.username()), decode(url.password().unwrap_or_default()));
            let logged_in = connection.smtp.auth(&[Mechanism::Plain, Mechanism::Login], &credentials).await;
            logged_in.map_err(|error| classify(server, &error))?;
        }
        Ok(connection)
    }

    async fn start_tls(&mut self, parameters: TlsParameters, name: &ClientId) -> Result<(), SmtpError> {
        let server = self.server;
        if !self.smtp.can_starttls() {
            return Err(SmtpError::Permanent(format!("{server} offers no STARTTLS, and no mail is sent without TLS")));
        }
        self.smtp.starttls(parameters, name).await.map_err(|error| match cause::<std::io::Error>(&error) {
            Some(error) => SmtpError::Transient(handshake_failure(server, error).to_string()),
            None => classify(server, &error),
        })
    }

    /// Sends the sender and the recipients. Returns the refused recipients, or an error if all were refused.
    pub(super) async fn send_envelope(&mut self, from: &str, to: &[String]) -> Result<Vec<String>, SmtpError> {
        let invalid = |address: &str| SmtpError::Permanent(format!("{address} is not a valid address"));
        self.command(Mail::new(Some(from.parse().map_err(|_| invalid(from))?), Vec::new())).await?;
        let (mut refused, mut last) = (Vec::new(), None);
        for recipient in to {
            let accepted = match recipient.parse() {
                Ok(address) => self.command(Rcpt::new(address, Vec::new())).await,
                Err(_) => Err(invalid(recipient)),
            };
            // One invalid address must not keep the others from being notified.
            if let Err(refusal) = accepted {
                refused.push(recipient.clone());
                last = Some(refusal);
            }
        }
        if let Some(refusal) = last.filter(|_| refused.len() == to.len()) {
            return Err(refusal);
        }
        match self.command(Data).await? {
            reply if reply.has_code(START_MAIL_INPUT) => Ok(refused),
            reply => Err(SmtpError::Transient(format!("{} answered DATA with {}", self.server, text(&reply)))),
        }
    }

    /// Sends the text, and returns the server's reply; from here on the mail may be delivered. `Err(None)` means that
    /// the server did not report whether it was.
    pub(super) async fn send(&mut self, message: &[u8]) -> Result<String, Option<SmtpError>> {
        match self.smtp.message(message).await {
            Ok(reply) if reply.code().severity == Severity::PositiveCompletion => Ok(text(&reply)),
            Err(error) if error.status().is_some() => Err(Some(classify(self.server, &error))),
            Ok(_) | Err(_) => Err(None),
        }
    }

    pub(super) async fn quit(&mut self) {
        // The mail is delivered: a server that closes first changes nothing.
        let _ = self.smtp.quit().await;
    }

    async fn command(&mut self, command: impl std::fmt::Display) -> Result<Response, SmtpError> {
        self.smtp.command(command).await.map_err(|error| classify(self.server, &error))
    }
}

/// Trusts the CAs in the target's file, or else those of the system.
async fn tls_parameters(dialer: &Dialer, target: &Target) -> Result<TlsParameters, String> {
    let mut parameters = TlsParameters::builder(host(&target.url));
    if let Some(file) = &target.ca_file {
        let pem = dialer.trust.files.read(file).await?;
        let authorities = Certificate::from_pem(&pem).map_err(|error| format!("{file}: {error}"))?;
        parameters = parameters.certificate_store(CertificateStore::None).add_root_certificate(authorities);
    }
    // The system's CAs are a few hundred files.
    let built = tokio::task::spawn_blocking(|| parameters.build_rustls()).await;
    built.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

fn classify(server: SocketAddr, error: &Error) -> SmtpError {
    let reason = format!("{server}: {error}");
    // An error of the client is, for example, a server without a supported authentication mechanism.
    if error.is_permanent() || error.is_client() { SmtpError::Permanent(reason) } else { SmtpError::Transient(reason) }
}

fn text(reply: &Response) -> String {
    format!("{} {}", reply.code(), reply.message().collect::<Vec<_>>().join(" "))
}
