//! Allows only SCRAM for password authentication. A SCRAM response gives the server nothing that it could reuse
//! elsewhere; a clear-text password or its MD5 digest would.
//!
//! `tokio_postgres` sends the password in any form that the server requests. So the server's first message is inspected
//! before that library reads it (PostgreSQL's protocol, "Message Formats": `R`, a length and the kind of
//! authentication, four bytes each).

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const CLEAR_TEXT: u32 = 3;
const MD5: u32 = 5;
/// The length of the first message up to and including the kind of authentication.
const HEADER_BYTES: usize = 9;

/// The server requested the password in a form that the mesh never sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server requests {form}, which the mesh never sends")]
pub(super) struct InsecureAuthError {
    form: &'static str,
}

impl InsecureAuthError {
    pub(super) const HINT: &str = "require scram-sha-256 in pg_hba.conf, and set the password again with password_encryption = \
         scram-sha-256";

    pub(super) fn is_cause_of(error: &tokio_postgres::Error) -> bool {
        let cause = error.source().and_then(|source| source.downcast_ref::<io::Error>());
        cause.and_then(io::Error::get_ref).is_some_and(|inner| inner.is::<Self>())
    }
}

/// The stream of one session, from the server's first message on.
pub(super) struct AuthGuard<S> {
    stream: S,
    header: Vec<u8>,
}

impl<S> AuthGuard<S> {
    pub(super) const fn new(stream: S) -> Self {
        Self { stream, header: Vec::new() }
    }

    /// Inspects received bytes before the library acts on them.
    fn inspect(&mut self, received: &[u8]) -> Result<(), InsecureAuthError> {
        let missing = HEADER_BYTES.saturating_sub(self.header.len());
        if missing == 0 {
            return Ok(());
        }
        self.header.extend(received.iter().take(missing));
        match self.header.as_slice() {
            [b'R', _, _, _, _, kind @ ..] => match <[u8; 4]>::try_from(kind).map(u32::from_be_bytes) {
                Ok(CLEAR_TEXT) => Err(InsecureAuthError { form: "the password in clear text" }),
                Ok(MD5) => Err(InsecureAuthError { form: "an MD5 digest of the password" }),
                Ok(_) | Err(_) => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AuthGuard<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        let received = buf.filled().get(before..).unwrap_or_default();
        Poll::Ready(self.inspect(received).map_err(|error| io::Error::new(io::ErrorKind::PermissionDenied, error)))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AuthGuard<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use mesh_core::kinds::postgres::PostgresInstance;
    use mesh_providers::dns::Resolver;
    use mesh_providers::probe_error::ProbeError;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::super::connect::{OBSERVER_SESSION_NAME, SessionPool};

    const PASSWORD: &str = "open sesame";

    /// Sends an authentication request, and returns the client's response.
    async fn request_password(mut stream: TcpStream, auth_request: &[u8], chunk_size: usize) -> Vec<u8> {
        let length = stream.read_u32().await.expect("a startup message");
        let mut startup = vec![0; length as usize - 4];
        stream.read_exact(&mut startup).await.expect("a startup message");
        for part in auth_request.chunks(chunk_size) {
            // The client may have hung up.
            let _ = stream.write_all(part).await;
            tokio::task::yield_now().await;
        }
        let mut received = Vec::new();
        let _ = stream.read_to_end(&mut received).await;
        received
    }

    #[tokio::test]
    async fn a_server_that_requests_clear_text_or_md5_gets_no_password() {
        let clear_text = [b'R', 0, 0, 0, 8, 0, 0, 0, 3].to_vec();
        let md5 = [b'R', 0, 0, 0, 12, 0, 0, 0, 5, 1, 2, 3, 4].to_vec();
        for (auth_request, form) in [(clear_text, "clear text"), (md5, "MD5")] {
            for chunk_size in [1, 4, 64] {
                let directory = tempfile::tempdir().expect("a directory");
                std::fs::write(directory.path().join("password"), PASSWORD).expect("writable");
                let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
                let instance = PostgresInstance {
                    host: "127.0.0.1".to_owned(),
                    port: listener.local_addr().expect("bound").port(),
                    database: "postgres".to_owned(),
                    user: "mesh".to_owned(),
                    password_file: Some("password".to_owned()),
                    ca_file: None,
                    data_directory: None,
                    fence: None,
                    patroni: None,
                };
                let auth_request = auth_request.clone();
                let server = tokio::spawn(async move {
                    let (stream, _) = listener.accept().await.expect("a client");
                    request_password(stream, &auth_request, chunk_size).await
                });
                let sessions = SessionPool::new(Some(directory.path().to_owned()), Resolver::new(Vec::new()));
                let error = sessions.connect(&instance, OBSERVER_SESSION_NAME).await.err().expect("no session").0;
                let ProbeError::Prober(reason) = &error else { panic!("the server is well: {error:?}") };
                assert!(reason.to_string().contains(form) && reason.to_string().contains("scram-sha-256"), "{reason}");
                assert_eq!(server.await.expect("no panic"), b"", "it was sent something");
            }
        }
    }
}
