//! One delivery by SMTP (RFC 5321), as far as a notice needs it: TLS from the start or by STARTTLS, a password, several
//! receivers. It is written out here because most clients hide how far a delivery got.

use std::net::SocketAddr;
use std::pin::Pin;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use url::Url;

use crate::exchange::{dial, host};
use crate::probe::{Deadline, Dialer};

/// RFC 5321, 4.5.3.1.5, allows 512; some servers say more.
const LINE_MAX: u64 = 4096;
const LINES_MAX: usize = 100;

trait Stream: AsyncRead + AsyncWrite + Send {}
impl<T: AsyncRead + AsyncWrite + Send> Stream for T {}

pub(super) struct Connection {
    server: SocketAddr,
    stream: BufReader<Pin<Box<dyn Stream>>>,
    /// The name under which this side greets the server.
    name: String,
    /// The server's reply to EHLO, in upper case.
    offers: Vec<String>,
}

/// Why a command did not succeed.
pub(super) enum Refusal {
    /// 4xx, or no answer: later it may succeed.
    Later(String),
    /// 5xx, or something that no later attempt will change.
    ForGood(String),
}

pub(super) struct Reply {
    code: u16,
    lines: Vec<String>,
}

impl Reply {
    pub(super) fn text(&self) -> String {
        format!("{} {}", self.code, self.lines.join(" "))
    }
}

impl Connection {
    /// Connects and greets the server as `name`, over TLS unless `plain` is set.
    pub(super) async fn open(
        dialer: &Dialer,
        (url, name): (&Url, &str),
        (ca_file, plain): (Option<&str>, bool),
        deadline: Deadline,
    ) -> Result<Self, Refusal> {
        let dialed = dial(dialer, url, ca_file, deadline).await.map_err(Refusal::Later)?;
        let server = dialed.address;
        let (name, offers) = (name.to_owned(), Vec::new());
        let mut connection = Self { server, stream: BufReader::new(Box::pin(dialed.stream)), name, offers };
        connection.read(220).await?;
        connection.greet().await?;
        if url.scheme() == "smtp" && !plain {
            connection = connection.start_tls(dialer, &host(url), ca_file, deadline).await?;
        }
        Ok(connection)
    }

    async fn start_tls(
        mut self,
        dialer: &Dialer,
        host: &str,
        ca_file: Option<&str>,
        deadline: Deadline,
    ) -> Result<Self, Refusal> {
        if !self.offers.iter().any(|offer| offer == "STARTTLS") {
            return Err(Refusal::ForGood(format!(
                "{} offers no STARTTLS, and no mail is sent without TLS",
                self.server
            )));
        }
        self.say("STARTTLS", 220).await?;
        // Data received before the TLS handshake is unprotected, so it must not be used afterwards.
        if !self.stream.buffer().is_empty() {
            return Err(Refusal::ForGood(format!("{} sent more than its answer to STARTTLS", self.server)));
        }
        let wrapped = dialer.wrap(self.stream.into_inner(), (host, self.server), ca_file, deadline).await;
        let stream = wrapped.map_err(|trouble| Refusal::Later(trouble.to_string()))?;
        let mut connection = Self { stream: BufReader::new(Box::pin(stream)), offers: Vec::new(), ..self };
        connection.greet().await?;
        Ok(connection)
    }

    async fn greet(&mut self) -> Result<(), Refusal> {
        let reply = self.say(&format!("EHLO {}", self.name), 250).await?;
        self.offers = reply.lines.iter().map(|line| line.to_ascii_uppercase()).collect();
        Ok(())
    }

    pub(super) async fn log_in(&mut self, user: &str, password: &str) -> Result<(), Refusal> {
        let offer = self.offers.iter().find_map(|offer| offer.strip_prefix("AUTH ")).unwrap_or_default().to_owned();
        let offers = |wanted: &str| offer.split_whitespace().any(|one| one == wanted);
        if offers("PLAIN") {
            let secret = STANDARD.encode(format!("\0{user}\0{password}"));
            return self.say(&format!("AUTH PLAIN {secret}"), 235).await.map(drop);
        }
        if offers("LOGIN") {
            self.say("AUTH LOGIN", 334).await?;
            self.say(&STANDARD.encode(user), 334).await?;
            return self.say(&STANDARD.encode(password), 235).await.map(drop);
        }
        Err(Refusal::ForGood(format!("{} offers neither AUTH PLAIN nor AUTH LOGIN", self.server)))
    }

    /// Sends the sender and the recipients. Returns the refused recipients, or an error if all were refused.
    pub(super) async fn address(&mut self, from: &str, to: &[String]) -> Result<Vec<String>, Refusal> {
        self.say(&format!("MAIL FROM:<{from}>"), 250).await?;
        let (mut refused, mut last) = (Vec::new(), None);
        for one in to {
            // One invalid address must not keep the others from being notified.
            if let Err(refusal) = self.say(&format!("RCPT TO:<{one}>"), 250).await {
                refused.push(one.clone());
                last = Some(refusal);
            }
        }
        if let Some(refusal) = last.filter(|_| refused.len() == to.len()) {
            return Err(refusal);
        }
        self.say("DATA", 354).await?;
        Ok(refused)
    }

    /// Sends the text; from here on the mail may be delivered. `Err(None)` means that the server did not say whether it
    /// was.
    pub(super) async fn send(&mut self, text: &str) -> Result<Reply, Option<Refusal>> {
        // RFC 5321, 4.5.2: a line that begins with a dot gets another one.
        let lines =
            text.lines().map(|line| if line.starts_with('.') { format!(".{line}\r\n") } else { format!("{line}\r\n") });
        let text: String = lines.chain(std::iter::once(".\r\n".to_owned())).collect();
        if self.stream.write_all(text.as_bytes()).await.is_err() || self.stream.flush().await.is_err() {
            return Err(None);
        }
        let Ok(reply) = self.reply().await else { return Err(None) };
        self.wanted(reply, 250).map_err(Some)
    }

    pub(super) async fn quit(&mut self) {
        // The mail is delivered: a server that closes first changes nothing.
        let _ = self.say("QUIT", 221).await;
    }

    async fn say(&mut self, command: &str, wanted: u16) -> Result<Reply, Refusal> {
        let line = format!("{command}\r\n");
        let written = self.stream.write_all(line.as_bytes()).await;
        let written = match written {
            Ok(()) => self.stream.flush().await,
            Err(error) => Err(error),
        };
        written.map_err(|error| Refusal::Later(format!("{}: {error}", self.server)))?;
        self.read(wanted).await
    }

    async fn read(&mut self, wanted: u16) -> Result<Reply, Refusal> {
        let reply = self.reply().await.map_err(|why| Refusal::Later(format!("{}: {why}", self.server)))?;
        self.wanted(reply, wanted)
    }

    fn wanted(&self, reply: Reply, wanted: u16) -> Result<Reply, Refusal> {
        let text = || format!("{} answered {}", self.server, reply.text());
        match reply.code {
            code if code == wanted || (wanted == 250 && code == 251) => Ok(reply),
            500..=599 => Err(Refusal::ForGood(text())),
            _ => Err(Refusal::Later(text())),
        }
    }

    async fn reply(&mut self) -> Result<Reply, String> {
        let mut lines = Vec::new();
        loop {
            let mut line = String::new();
            let read = (&mut self.stream).take(LINE_MAX).read_line(&mut line).await;
            read.map_err(|error| error.to_string())?;
            let code = line.get(..3).and_then(|code| code.parse().ok());
            let Some(code) = code.filter(|_| line.ends_with('\n') && lines.len() < LINES_MAX) else {
                return Err("it closed the connection, or does not speak SMTP".to_owned());
            };
            lines.push(line.get(4..).unwrap_or_default().trim_end().to_owned());
            if line.get(3..4) != Some("-") {
                return Ok(Reply { code, lines });
            }
        }
    }
}
