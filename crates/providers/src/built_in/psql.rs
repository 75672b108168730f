//! `psql -c`: statements in one session, which follows the mesh's rules for TLS and passwords. The first error ends the
//! command, and no statement is sent twice.

use std::pin::pin;
use std::time::Duration;

use futures::TryStreamExt;
use tokio_postgres::error::Severity;
use tokio_postgres::{Client, Config, SimpleQueryMessage};

use super::{Environment, Failed, MAY_HAVE_RUN, files, print, resolver};
use crate::postgres::{Session, Sessions};
use crate::trouble::chain;

pub(super) use arguments::{Command, reads_variable};

mod arguments;

/// The exit codes of psql(1).
const EXIT_ERROR: u8 = 1;
const EXIT_CONNECTION: u8 = 2;
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// These make the server cancel a statement whose client is gone, within half of
/// [`mesh_core::plan::PROGRAM_LIFETIME`]. After that time a person may retry the step. Servers before version 14 do
/// not have the second setting, and finish the statement.
const END_WITH_CLIENT: [&str; 2] = [
    "SET tcp_keepalives_idle = 10; SET tcp_keepalives_interval = 5; SET tcp_keepalives_count = 3",
    "SET client_connection_check_interval = 1000",
];

pub(super) async fn run(arguments: &[String], environment: &Environment) -> Result<(), Failed> {
    let command = Command::read(arguments, environment).map_err(|reason| failed(EXIT_ERROR, &reason))?;
    let session = connect(&command, environment).await?;
    for setting in END_WITH_CLIENT {
        // A broken session also fails the next statement, and is reported there.
        let _ = session.client().batch_execute(setting).await;
    }
    for statements in &command.statements {
        execute(session.client(), statements, &command).await.map_err(|error| described(&error))?;
    }
    Ok(())
}

async fn connect(command: &Command, environment: &Environment) -> Result<Session, Failed> {
    let mut config = Config::new();
    config.application_name("mesh-step");
    if let Some(password) = environment.get(arguments::PASSWORD) {
        config.password(password);
    }
    let sessions = Sessions::new(files(environment).dir, resolver(environment));
    let reason = match tokio::time::timeout(CONNECT_MAX, sessions.dial_with(&command.instance, config)).await {
        Ok(Ok(session)) => return Ok(session),
        Ok(Err(trouble)) => trouble.to_string(),
        Err(_) => format!("no session within {} s", CONNECT_MAX.as_secs()),
    };
    Err(failed(EXIT_CONNECTION, &format!("connection to {} failed: {reason}", command.instance.address())))
}

/// Prints each row as it arrives, in the format of `psql --no-align --quiet`.
async fn execute(client: &Client, statements: &str, command: &Command) -> Result<(), tokio_postgres::Error> {
    let line = |fields: Vec<&str>| print(fields.join(&command.separator) + "\n");
    let mut messages = pin!(client.simple_query_raw(statements).await?);
    // The rows of the current result, if it has a header and needs a footer.
    let mut counted: Option<u64> = None;
    while let Some(message) = messages.try_next().await? {
        if let SimpleQueryMessage::Row(row) = &message {
            line((0..row.len()).map(|at| row.try_get(at).map(Option::unwrap_or_default)).collect::<Result<_, _>>()?);
            counted = counted.map(|rows| rows + 1);
        } else if let (SimpleQueryMessage::RowDescription(columns), false) = (&message, command.only_rows) {
            line(columns.iter().map(|column| column.name()).collect());
            counted = Some(0);
        } else if let Some(rows) = counted.take() {
            print(format!("({rows} row{})\n", if rows == 1 { "" } else { "s" }));
        }
    }
    Ok(())
}

/// The error's DETAIL is left out: it quotes rows, and this message is kept in the log.
fn described(error: &tokio_postgres::Error) -> Failed {
    match error.as_db_error() {
        Some(refused) if refused.parsed_severity() == Some(Severity::Error) => {
            Failed { exit_code: EXIT_ERROR, message: format!("ERROR:  {}", refused.message()) }
        }
        Some(ended) => failed(EXIT_CONNECTION, &format!("{}: {MAY_HAVE_RUN}", ended.message())),
        None => failed(EXIT_CONNECTION, &format!("{}: {MAY_HAVE_RUN}", chain(error))),
    }
}

fn failed(exit_code: u8, reason: &str) -> Failed {
    Failed { exit_code, message: format!("psql: error: {reason}") }
}
