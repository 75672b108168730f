//! Asks a program's health checks: the command of a container's health check, where the image has no shell and no curl.

use std::process::ExitCode;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Longer than a program takes at most to answer.
const WITHIN: Duration = Duration::from_secs(6);
/// An answer is one line and its headers.
const ANSWER_MAX: u64 = 16 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    Alive,
    Ready,
}

/// Prints the answer, and returns exit code 0 for yes and 1 for no.
pub async fn run(address: &str, check: Check) -> ExitCode {
    match ask(address, check).await {
        Ok(said) => {
            println!("{said}");
            ExitCode::SUCCESS
        }
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the program's one-line answer. A negative or missing answer is an error.
pub async fn ask(address: &str, check: Check) -> Result<String, String> {
    match timeout(WITHIN, answer(address, check)).await {
        Ok(Ok(answer)) => read(&answer),
        Ok(Err(error)) => Err(format!("{address}: {error}")),
        Err(_) => Err(format!("{address}: no answer within {} s", WITHIN.as_secs())),
    }
}

async fn answer(address: &str, check: Check) -> std::io::Result<String> {
    let path = match check {
        Check::Alive => "/healthz",
        Check::Ready => "/readyz",
    };
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    stream.take(ANSWER_MAX).read_to_end(&mut answer).await?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

fn read(answer: &str) -> Result<String, String> {
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((answer, ""));
    let status = head.split_whitespace().nth(1).unwrap_or_default();
    let said = if body.trim().is_empty() { format!("status {status:?}") } else { body.trim().to_owned() };
    if status == "200" { Ok(said) } else { Err(said) }
}
