//! A program's files as one secret, for containers that get their secrets as environment variables.
//!
//! Files that a program wrote outlive its container, so a certificate that it has renewed is not replaced by the older
//! one from the secret.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use mesh_runtime::{files, pki};
use serde_json::json;

use crate::commands::Context;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};

/// Secrets Manager takes 64 KiB.
const PACKED_MAX: usize = 64 * 1024;
const CA_FILE: &str = "ca.pem";

type Files = BTreeMap<String, String>;

pub fn pack(context: &Context, paths: &[PathBuf]) -> CommandResult {
    let mut packed = Files::new();
    for path in paths {
        let read = files::read_small(path).map_err(|error| Failure::file(path, "read", &error))?;
        let text = String::from_utf8(read).map_err(|_| Failure::usage(format!("{} is not text", path.display())))?;
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
        if packed.insert(name.clone(), text).is_some() {
            return Err(Failure::usage(format!("two of these files are called {name}")));
        }
    }
    let text = serde_json::to_string(&packed).map_err(|error| Failure::failed(error.to_string()))?;
    if text.len() > PACKED_MAX {
        return Err(Failure::usage(format!("{} bytes; a secret holds at most {PACKED_MAX}", text.len())));
    }
    context.output.value(&packed)?;
    Ok(Exit::Ok)
}

pub fn unpack(context: &Context, variable: &str, out: &Path) -> CommandResult {
    let text = std::env::var(variable).map_err(|_| {
        Failure::usage(format!("{variable} is not set"))
            .hint("give the container the output of `meshctl admin pki pack` in it")
    })?;
    let packed: Files = serde_json::from_str(&text).map_err(|error| {
        Failure::usage(format!("{variable} is not the output of `meshctl admin pki pack`: {error}"))
    })?;
    let (written, kept) = write(&packed, out)?;
    let value = json!({ "written": written, "kept": kept });
    context.output.emit(&value, || {
        let kept: Vec<String> = kept.iter().map(|name| format!("{name}  kept: it was renewed")).collect();
        written.iter().cloned().chain(kept).collect::<Vec<_>>().join("\n")
    })?;
    Ok(Exit::Ok)
}

/// The names of what was written, and of the certificates that were kept.
fn write(packed: &Files, out: &Path) -> Result<(Vec<String>, Vec<String>), Failure> {
    if let Some(invalid) = packed.keys().find(|name| !is_file_name(name)) {
        return Err(Failure::usage(format!("{invalid:?} is not a file name")));
    }
    files::private_dir(out).map_err(|error| Failure::file(out, "create", &error))?;
    let same_authority = packed.get(CA_FILE).is_none_or(|packed| read(out, CA_FILE).as_ref() == Some(packed));
    let is_kept = |certificate: &str| {
        same_authority && packed.get(certificate).is_some_and(|packed| is_newer(&read(out, certificate), packed))
    };
    let (mut written, mut kept) = (Vec::new(), Vec::new());
    for (name, text) in packed {
        if name.ends_with(".key") && is_kept(&name.replace(".key", ".pem")) {
            continue;
        }
        if is_kept(name) {
            kept.push(name.clone());
            continue;
        }
        let mode = if name.ends_with(".pem") { files::MODE_PUBLIC } else { files::MODE_PRIVATE };
        let path = out.join(name);
        files::replace(&path, text.as_bytes(), mode).map_err(|error| Failure::file(&path, "write", &error))?;
        written.push(name.clone());
    }
    Ok((written, kept))
}

fn is_file_name(name: &str) -> bool {
    let mut parts = Path::new(name).components();
    matches!((parts.next(), parts.next()), (Some(Component::Normal(only)), None) if only == name)
}

fn read(dir: &Path, name: &str) -> Option<String> {
    String::from_utf8(files::read_small(&dir.join(name)).ok()?).ok()
}

/// Whether the existing certificate belongs to the same program and expires later than the packed one.
fn is_newer(existing: &Option<String>, packed: &str) -> bool {
    let existing = existing.as_ref().and_then(|existing| pki::inspect(existing).ok());
    let packed = pki::inspect(packed).ok();
    existing
        .zip(packed)
        .is_some_and(|(existing, packed)| existing.identity == packed.identity && existing.not_after > packed.not_after)
}
