//! How a server and its programs connect to the source.

use std::path::Path;

use mesh_core::kinds::postgres::PostgresInstance;
use tokio::process::Command;

use crate::postgres::provider::connect::SessionPool;
use crate::postgres::provider::demote::is_override;
use crate::postgres::provider::host::config::{self, STANDBY_SIGNAL};
use crate::postgres::provider::host::{Host, files, run};

/// The replication settings of a server that rejoins.
pub(super) struct Upstream {
    pub conninfo: String,
    pub application_name: String,
    pub slot: String,
}

impl Upstream {
    /// Makes the directory that of a replica, and removes the settings of both fences.
    pub(super) fn configure(&self, directory: &Path) -> Result<(), String> {
        let conninfo = format!("{} application_name={}", self.conninfo, quoted(&self.application_name));
        let added = [("primary_conninfo", conninfo.as_str()), ("primary_slot_name", &self.slot)];
        let is_removed = |name: &str, value: &str| {
            added.iter().any(|(other, _)| *other == name)
                || is_override(name, value)
                || (name, value) == ("default_transaction_read_only", "on")
        };
        config::clear_recovery_target(directory)?;
        let signal = directory.join(STANDBY_SIGNAL);
        // At every moment, the server has either a fence or an upstream.
        if !signal.exists() {
            files::replace(&signal, "")?;
        }
        config::edit(directory, is_removed, &added)?;
        files::replace(&signal, "")
    }
}

/// A connection string with the mesh's login. The password and the CA certificates are copied to where the server can
/// read them, so that no setting or command line contains a secret.
pub(super) async fn conninfo(sessions: &SessionPool, host: &Host, source: &PostgresInstance) -> Result<String, String> {
    let hosts: Vec<String> = source.members().into_iter().map(|member| member.host).collect();
    let (port, user, database) = (source.port, quoted(&source.user), quoted(&source.database));
    let mut conninfo = format!("host={} port={port} user={user} dbname={database}", quoted(&hosts.join(",")));
    if hosts.len() > 1 {
        conninfo.push_str(" target_session_attrs=read-write");
    }
    let save = |name: &str, content: &[u8]| {
        let path = host.state_path(name);
        files::replace(&path, content).map(|()| quoted(&path.display().to_string()))
    };
    if let Some(password) = sessions.optional_credential(source.password_file.as_deref()).await? {
        let password = String::from_utf8_lossy(password.trim_ascii_end()).replace('\\', r"\\").replace(':', r"\:");
        conninfo.push_str(&format!(" passfile={}", save("pgpass", format!("*:*:*:*:{password}\n").as_bytes())?));
    }
    Ok(match sessions.optional_credential(source.ca_file.as_deref()).await? {
        Some(certificates) => format!("{conninfo} sslmode=verify-full sslrootcert={}", save("ca.pem", &certificates)?),
        None => format!("{conninfo} sslmode=disable"),
    })
}

pub(super) async fn base_backup(host: &Host, conninfo: &str, into: &Path) -> Result<(), String> {
    run(client(host, "pg_basebackup")
        .args(["--no-password", "-d", conninfo, "-X", "stream", "-c", "fast", "-D"])
        .arg(into))
    .await
    .map(drop)
}

/// A program that logs in to the source.
pub(super) fn client(host: &Host, name: &str) -> Command {
    let mut command = host.command(name);
    // From PostgreSQL 16 on, this allows only SCRAM or no authentication.
    command.env("PGREQUIREAUTH", "scram-sha-256,none").env_remove("PGPASSWORD");
    command
}

fn quoted(value: &str) -> String {
    format!("'{}'", value.replace('\\', r"\\").replace('\'', r"\'"))
}
