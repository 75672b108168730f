//! The mesh's certificate authority, on files.

use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_core::auth::denied::Principal;
use mesh_core::auth::{AccessRole, Identity};
use mesh_runtime::clock::unix_now;
use mesh_runtime::pki::{Authority, PERSON_LIFETIME, PROGRAM_LIFETIME, PkiError, write_pair};
use serde_json::json;

use super::Context;
use crate::args::admin::{IssueArgs, PkiCommand};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::prompt::confirm;
use crate::render::text;

mod pack;

const HOUR: u64 = 60 * 60;

/// The paths of a mesh's CA files.
pub struct CaFiles {
    pub ca: PathBuf,
    pub ca_key: PathBuf,
    pub issuing: PathBuf,
    pub issuing_key: PathBuf,
}

impl CaFiles {
    pub fn in_directory(dir: &Path) -> Self {
        Self {
            ca: dir.join("ca.pem"),
            ca_key: dir.join("ca.key"),
            issuing: dir.join("issuing.pem"),
            issuing_key: dir.join("issuing.key"),
        }
    }
}

/// A certificate that was written.
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

pub async fn pki(context: &Context, command: PkiCommand) -> CommandResult {
    match command {
        PkiCommand::Init { dir, mesh } => {
            let files = init(&dir, mesh.as_str())?;
            let value = json!({
                "mesh": mesh, "ca": files.ca, "ca_key": files.ca_key,
                "issuing": files.issuing, "issuing_key": files.issuing_key,
            });
            context.output.emit(&value, || {
                format!(
                    "{}  trusted by everyone: `authorities` in [tls]\n{}  keep it offline\n{}\n{}  for the coordinators: \
                     they renew certificates with it",
                    files.ca.display(),
                    files.ca_key.display(),
                    files.issuing.display(),
                    files.issuing_key.display()
                )
            })?;
            Ok(Exit::Ok)
        }
        PkiCommand::Renew { dir } => {
            let (files, issuing) = renew(&dir)?;
            let until = issuing.not_after();
            let value = json!({ "issuing": files.issuing, "issuing_key": files.issuing_key, "until_ms": until });
            context.output.emit(&value, || {
                format!(
                    "{}\n{}\nvalid until {}. Copy both to every coordinator (`issuing_certificate` and `issuing_key` in [tls]); \
                     certificates are renewed with them within a day, and nothing has to be restarted.",
                    files.issuing.display(),
                    files.issuing_key.display(),
                    text::time(until)
                )
            })?;
            Ok(Exit::Ok)
        }
        PkiCommand::Issue(args) => issue_command(context, &args),
        PkiCommand::Pack { files } => pack::pack(context, &files),
        PkiCommand::Unpack { variable, out } => pack::unpack(context, &variable, &out),
        PkiCommand::Revoke { name, role, reason, yes } => {
            revoke(context, &Principal { name: name.to_string(), role }, &reason, yes).await
        }
    }
}

async fn revoke(context: &Context, principal: &Principal, reason: &str, yes: bool) -> CommandResult {
    let mesh = context.mesh()?;
    let name = principal.name.as_str();
    context.output.note(&format!(
        "Every certificate of {principal} is refused from now on, also one that is issued later. This cannot be undone."
    ));
    confirm(&format!("Type {name} to revoke it:"), &[name], yes, "revoke a certificate")?;
    let keys = mesh.deny(principal, reason).await?;
    context.output.emit(&json!({ "denied": principal, "keys": keys }), || {
        let mut message = format!("The certificates of {principal} are refused.");
        if !keys.is_empty() {
            let keys = keys.join(", ");
            message.push_str(&format!(
                "\n{name} can still sign approvals with {keys}: if the private key is lost too, \
                 `meshctl admin key revoke KEY`."
            ));
        }
        message
    })?;
    Ok(Exit::Ok)
}

/// Creates the root CA and the issuing CA. Existing ones are not replaced: that would orphan every certificate.
pub fn init(dir: &Path, mesh: &str) -> Result<CaFiles, Failure> {
    std::fs::create_dir_all(dir).map_err(|error| Failure::file(dir, "create", &error))?;
    let files = CaFiles::in_directory(dir);
    for path in [&files.ca, &files.ca_key, &files.issuing, &files.issuing_key] {
        if path.exists() {
            return Err(Failure::refused(format!("{} exists already", path.display()))
                .hint("the CA of a mesh is never overwritten. For another mesh, use another --dir"));
        }
    }
    let root = Authority::create(mesh).map_err(to_failure)?;
    let issuing = root.create_issuing().map_err(to_failure)?;
    root.save(&files.ca, &files.ca_key).map_err(|error| Failure::file(&files.ca, "write", &error))?;
    issuing.save(&files.issuing, &files.issuing_key).map_err(|error| Failure::file(&files.issuing, "write", &error))?;
    Ok(files)
}

/// Creates a new issuing CA below the same, already trusted root.
pub fn renew(dir: &Path) -> Result<(CaFiles, Authority), Failure> {
    let files = CaFiles::in_directory(dir);
    let root = Authority::load(&files.ca, &files.ca_key).map_err(|error| {
        to_failure(error).hint("copy ca.key back into this directory: only the root CA can sign a new issuing CA")
    })?;
    // Certificates expire with their root, so nothing can be renewed under an expired root.
    if root.not_after() <= unix_now() {
        return Err(Failure::refused(format!("the root of mesh {} has expired, too", root.mesh())).hint(
            "all programs trust only this root: create a new one with `meshctl admin pki init` in another directory, \
             and give every program the new ca.pem and a new certificate",
        ));
    }
    let issuing = root.create_issuing().map_err(to_failure)?;
    issuing.save(&files.issuing, &files.issuing_key).map_err(|error| Failure::file(&files.issuing, "write", &error))?;
    Ok((files, issuing))
}

/// Loads the issuing CA, or the root CA if there is none.
pub fn load_authority(dir: &Path) -> Result<Authority, Failure> {
    let files = CaFiles::in_directory(dir);
    let (certificate, key) =
        if files.issuing_key.exists() { (&files.issuing, &files.issuing_key) } else { (&files.ca, &files.ca_key) };
    Authority::load(certificate, key).map_err(|error| {
        to_failure(error)
            .hint("`meshctl admin pki init --dir DIR --mesh NAME` creates a CA; --dir must name that directory")
    })
}

/// Issues into `out/STEM.pem` and `out/STEM.key` (mode 0600).
pub fn issue(
    authority: &Authority,
    identity: &Identity,
    names: &[String],
    lifetime: Duration,
    out: &Path,
    stem: &str,
) -> Result<CertificateFiles, Failure> {
    std::fs::create_dir_all(out).map_err(|error| Failure::file(out, "create", &error))?;
    let paths = CertificateFiles { certificate: out.join(format!("{stem}.pem")), key: out.join(format!("{stem}.key")) };
    let issued = authority.issue(identity, names, lifetime).map_err(to_failure)?;
    write_pair(&paths.certificate, &paths.key, &issued.chain_pem, &issued.key_pem)
        .map_err(|error| Failure::file(&paths.certificate, "write", &error))?;
    Ok(paths)
}

fn issue_command(context: &Context, args: &IssueArgs) -> CommandResult {
    let authority = load_authority(&args.dir)?;
    let (mesh, region, role) = (authority.mesh().to_owned(), args.region.clone(), args.role);
    if role == AccessRole::Coordinator && args.sans.is_empty() {
        return Err(Failure::usage(
            "a coordinator's certificate needs the names and addresses at which others reach it",
        )
        .hint("add --san HOST for the host of its `advertise` address, IP or DNS name"));
    }
    let identity = Identity { mesh, region, role, name: args.name.to_string() };
    let lifetime = lifetime(args);
    let out = args.out.as_deref().unwrap_or(&args.dir);
    let paths = issue(&authority, &identity, &args.sans, lifetime, out, args.name.as_str())?;
    let value = json!({
        "identity": identity.to_string(), "certificate": paths.certificate, "key": paths.key,
        "lifetime_hours": lifetime.as_secs() / HOUR,
    });
    context.output.emit(&value, || {
        format!(
            "{}\n{}\nfor {identity}, valid for {}",
            paths.certificate.display(),
            paths.key.display(),
            text::duration(lifetime)
        )
    })?;
    Ok(Exit::Ok)
}

fn lifetime(args: &IssueArgs) -> Duration {
    let explicit = args.days.map(|days| days * 24).or(args.hours).map(|hours| Duration::from_secs(hours * HOUR));
    explicit.unwrap_or(match args.role {
        AccessRole::Agent | AccessRole::Coordinator => PROGRAM_LIFETIME,
        AccessRole::Viewer | AccessRole::Operator | AccessRole::Approver | AccessRole::Admin => PERSON_LIFETIME,
    })
}

fn to_failure(error: PkiError) -> Failure {
    let failure = Failure::usage(error.to_string());
    match error {
        PkiError::AuthorityExpired => failure.hint(
            "where ca.key is kept, run `meshctl admin pki renew --dir DIR`, then copy issuing.pem and issuing.key to \
             every coordinator (docs/admin/certificates.md has the other steps)",
        ),
        PkiError::File { .. }
        | PkiError::KeyMismatch
        | PkiError::NotAnAuthority
        | PkiError::WrongMesh { .. }
        | PkiError::BadName { .. }
        | PkiError::BadRequest(_)
        | PkiError::Crypto(_) => failure,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use mesh_core::model::ids::RegionId;

    use super::*;

    #[test]
    fn private_keys_are_readable_by_their_owner_alone() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = init(dir.path(), "demo").expect("an authority");
        let identity = Identity {
            mesh: "demo".to_owned(),
            region: RegionId::new("us-east-1").expect("a region"),
            role: AccessRole::Operator,
            name: "ann".to_owned(),
        };
        let authority = load_authority(dir.path()).expect("the authority");
        let paths =
            issue(&authority, &identity, &[], Duration::from_secs(60), dir.path(), "ann").expect("a certificate");
        for key in [&files.ca_key, &files.issuing_key, &paths.key] {
            let mode = std::fs::metadata(key).expect("the key").permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{}", key.display());
        }
    }

    #[test]
    fn the_issuing_authority_is_renewed_below_the_same_root() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = init(dir.path(), "demo").expect("an authority");
        let read = |path: &Path| std::fs::read(path).expect("it is there");
        let (root, before) = (read(&files.ca), read(&files.issuing));
        renew(dir.path()).expect("renewed");
        assert_eq!(read(&files.ca), root, "everybody trusts it already");
        assert_ne!(read(&files.issuing), before);
        load_authority(dir.path()).expect("the new pair issues");
        std::fs::remove_file(&files.ca_key).expect("it was there");
        assert!(renew(dir.path()).is_err(), "without the root's key there is no new authority");
    }

    #[test]
    fn an_authority_is_never_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        init(dir.path(), "demo").expect("an authority");
        assert_eq!(init(dir.path(), "demo").err().expect("refused").exit, Exit::Refused);
    }
}
