//! The supported options of `psql`, and of its connection strings.

use std::collections::BTreeMap;

use mesh_core::manifest::PostgresInstance;
use percent_encoding::percent_decode_str;
use url::Url;

use crate::built_in::options::{Given, Known};
use crate::built_in::{Environment, file_name};

pub(super) const PASSWORD: &str = "PGPASSWORD";

const OPTIONS: &[Known] = &[
    ("command", Some('c'), true),
    ("dbname", Some('d'), true),
    ("field-separator", Some('F'), true),
    ("host", Some('h'), true),
    ("no-align", Some('A'), false),
    ("no-password", Some('w'), false),
    ("no-psqlrc", Some('X'), false),
    ("port", Some('p'), true),
    ("quiet", Some('q'), false),
    ("set", Some('v'), true),
    ("single-transaction", Some('1'), false),
    ("tuples-only", Some('t'), false),
    ("username", Some('U'), true),
];
/// The keys of a connection string, and the variables with their defaults. `password_file` is the mesh's own.
const KEYS: [(&str, Option<&str>); 7] = [
    ("dbname", Some("PGDATABASE")),
    ("host", Some("PGHOST")),
    ("password_file", None),
    ("port", Some("PGPORT")),
    ("sslmode", Some("PGSSLMODE")),
    ("sslrootcert", Some("PGSSLROOTCERT")),
    ("user", Some("PGUSER")),
];

type Settings = BTreeMap<String, String>;

pub(in crate::built_in) struct Command {
    pub(super) instance: PostgresInstance,
    /// Each is sent as one request.
    pub(super) statements: Vec<String>,
    pub(super) only_rows: bool,
    pub(super) separator: String,
}

pub(in crate::built_in) fn reads_variable(name: &str) -> bool {
    name == PASSWORD || KEYS.iter().any(|(_, variable)| *variable == Some(name))
}

impl Command {
    pub(in crate::built_in) fn read(arguments: &[String], environment: &Environment) -> Result<Self, String> {
        let given = Given::read(arguments, OPTIONS)?;
        if given.all("set").any(|set| !["ON_ERROR_STOP=1", "ON_ERROR_STOP=on"].contains(&set)) {
            return Err("--set supports only ON_ERROR_STOP=1".to_owned());
        }
        let mut statements: Vec<String> = given.all("command").map(str::to_owned).collect();
        if statements.is_empty() {
            return Err("it needs --command".to_owned());
        }
        if statements.iter().any(|statement| statement.trim_start().starts_with('\\')) {
            return Err("backslash commands are not supported".to_owned());
        }
        if given.has("single-transaction") {
            statements.insert(0, "BEGIN".to_owned());
            statements.push("COMMIT".to_owned());
        }
        Ok(Self {
            instance: instance(&settings(&given, environment)?)?,
            statements,
            only_rows: given.has("tuples-only"),
            separator: given.last("field-separator").unwrap_or("|").to_owned(),
        })
    }
}

/// As in libpq, a connection string overrides the options, and those override the variables.
fn settings(given: &Given, environment: &Environment) -> Result<Settings, String> {
    let mut words = given.words.iter().map(String::as_str);
    let database = given.last("dbname").or_else(|| words.next());
    let user = given.last("username").or_else(|| words.next());
    if words.next().is_some() {
        return Err("it takes a database and a user, and the command has more words".to_owned());
    }
    let defaults = KEYS.iter().map(|(key, variable)| (*key, variable.and_then(|name| environment.get(name))));
    let defaults = defaults.map(|(key, value)| (key, value.map(String::as_str)));
    let all = defaults.chain([("host", given.last("host")), ("port", given.last("port")), ("user", user)]);
    let mut settings: Settings = all.filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned()))).collect();
    settings.extend(match database {
        Some(text) if text.starts_with("postgresql://") || text.starts_with("postgres://") => from_url(text)?,
        Some(text) if text.contains('=') => from_pairs(text)?,
        Some(name) => Settings::from([("dbname".to_owned(), name.to_owned())]),
        None => Settings::new(),
    });
    match settings.keys().find(|key| KEYS.iter().all(|(known, _)| known != key)) {
        Some(key) if key == "password" => {
            Err("a password must not be in a manifest: use password_file=FILE".to_owned())
        }
        Some(key) => Err(format!("the connection setting {key} is not supported")),
        None => Ok(settings),
    }
}

fn from_url(text: &str) -> Result<Settings, String> {
    let url = Url::parse(text).map_err(|error| format!("the connection URL is not valid: {error}"))?;
    let (host, port) = (crate::exchange::host(&url), url.port().map(|port| port.to_string()).unwrap_or_default());
    let parts = [
        ("host", host.as_str()),
        ("port", port.as_str()),
        ("user", url.username()),
        ("password", url.password().unwrap_or_default()),
        ("dbname", url.path().trim_start_matches('/')),
    ];
    let present = parts.into_iter().filter(|(_, value)| !value.is_empty());
    let decoded = present.map(|(key, value)| (key.to_owned(), percent_decode_str(value).decode_utf8_lossy().into()));
    Ok(decoded.chain(url.query_pairs().into_owned()).collect())
}

fn from_pairs(text: &str) -> Result<Settings, String> {
    let each = text.split_whitespace().map(|pair| {
        let (key, value) = pair.split_once('=').filter(|_| !pair.contains(['\'', '\\']))?;
        Some((key.to_owned(), value.to_owned()))
    });
    let pairs: Option<Settings> = each.collect();
    pairs.ok_or_else(|| "a connection string must consist of `key=value`, without quotes".to_owned())
}

fn instance(settings: &Settings) -> Result<PostgresInstance, String> {
    let get = |key: &str| settings.get(key).map(String::as_str);
    let host = get("host").ok_or("it needs --host")?;
    if host.starts_with('/') || host.contains(',') {
        return Err("sockets and lists of hosts are not supported".to_owned());
    }
    let user = get("user").ok_or("it needs --username")?;
    let ca_file = match (get("sslmode"), get("sslrootcert")) {
        (Some("disable"), _) | (None, None) => None,
        (Some("require" | "verify-ca" | "verify-full") | None, Some(file)) => Some(file_name(file)?),
        (Some(_), _) => {
            return Err("TLS always verifies the server: use sslmode=verify-full with sslrootcert=FILE".to_owned());
        }
    };
    Ok(PostgresInstance {
        host: host.to_owned(),
        port: get("port").unwrap_or("5432").parse().map_err(|_| "the port is not a number up to 65535")?,
        database: get("dbname").unwrap_or(user).to_owned(),
        user: user.to_owned(),
        password_file: get("password_file").map(file_name).transpose()?,
        ca_file,
        data_directory: None,
    })
}
