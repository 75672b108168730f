//! Asks a program's health checks: the command of a container's health check, where the image has no shell and no curl.

use std::process::ExitCode;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Longer than a program takes at most to answer.
const TIMEOUT: Duration = Duration::from_secs(6);
/// An answer is one line and its headers.
const RESPONSE_BYTES_MAX: u64 = 16 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeKind {
    Liveness,
    Readiness,
}

/// Prints the answer, and returns exit code 0 for yes and 1 for no.
pub async fn run(address: &str, check: ProbeKind) -> ExitCode {
    match query(address, check).await {
        Ok(message) => {
            println!("{message}");
            ExitCode::SUCCESS
        }
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the program's one-line answer. A negative or missing answer is an error.
pub async fn query(address: &str, check: ProbeKind) -> Result<String, String> {
    match timeout(TIMEOUT, fetch(address, check)).await {
        Ok(Ok(response)) => parse_response(&response),
        Ok(Err(error)) => Err(format!("{address}: {error}")),
        Err(_) => Err(format!("{address}: no answer within {} s", TIMEOUT.as_secs())),
    }
}

async fn fetch(address: &str, check: ProbeKind) -> std::io::Result<String> {
    let path = match check {
        ProbeKind::Liveness => "/healthz",
        ProbeKind::Readiness => "/readyz",
    };
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

fn parse_response(response: &str) -> Result<String, String> {
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((response, ""));
    let status = head.split_whitespace().nth(1).unwrap_or_default();
    let message = if body.trim().is_empty() { format!("status {status:?}") } else { body.trim().to_owned() };
    if status == "200" { Ok(message) } else { Err(message) }
}
