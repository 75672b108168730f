//! `tools copy`: tables, buckets and secrets to another region, with the person's own AWS credentials and without a mesh.

use std::future::Future;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;

use mesh_copy::{CallError, CopyError, Report, bucket, secrets, table};
use mesh_core::policy::migration::BEGINS_COPY_BACK;
use serde_json::json;

use super::Context;
use crate::args::copy::{
    Bucket, CopyBucket, CopyCommand, CopySecrets, CopyTable, Secrets, Table, VerifyBucket, VerifyCommand, VerifyTable,
};
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::render::copy as render;

/// The interval between progress lines, on a terminal and in a log.
const WATCHED_EVERY: Duration = Duration::from_secs(5);
const LOGGED_EVERY: Duration = Duration::from_secs(60);
const MIB: u64 = 1024 * 1024;
const CREDENTIALS: &str = "this command uses the credentials of `aws`; after `aws sso login`: eval \"$(aws configure \
                           export-credentials --format env)\"";

pub async fn copy(context: &Context, command: CopyCommand) -> Outcome {
    match command {
        CopyCommand::Table(args) => copy_table(context, &args).await,
        CopyCommand::Bucket(args) => copy_bucket(context, &args).await,
        CopyCommand::Secrets(args) => copy_secrets(context, &args).await,
        CopyCommand::Verify { verify: VerifyCommand::Table(args) } => verify_table(context, &args).await,
        CopyCommand::Verify { verify: VerifyCommand::Bucket(args) } => verify_bucket(context, &args).await,
        CopyCommand::Verify { verify: VerifyCommand::Secrets(args) } => verify_secrets(context, &args).await,
    }
}

async fn copy_table(context: &Context, args: &CopyTable) -> Outcome {
    let changes = match (args.only_changes, args.without_changes) {
        (true, _) => table::Changes::Only,
        (false, true) => table::Changes::Left,
        (false, false) => table::Changes::Included,
    };
    let options = table::Options {
        changes,
        follow: args.follow,
        keep_existing: args.keep_existing,
        may_begin: args.begin || is_cutover(),
        allow_deletions: args.allow_deletions,
        home: home(args.state.clone(), &table_place(&args.table, args.only_changes))?,
        ..table_options(&args.table)
    };
    let report = Report::default();
    let Some(copied) = watched(context, &args.table.name, &report, table::copy(&options, &report)).await? else {
        return Ok(Exit::Interrupted);
    };
    let Table { name, from, to, .. } = &args.table;
    let value = json!({ "table": name, "from": from, "to": to, "progress": copied });
    context.output.either(&value, || render::table_copied(&args.table, &copied))?;
    Ok(Exit::Ok)
}

/// Whether an agent runs this command as the step of a cutover that begins the copy back.
fn is_cutover() -> bool {
    std::env::var("MESH_STEP").is_ok_and(|step| step.starts_with(BEGINS_COPY_BACK))
}

fn table_options(args: &Table) -> table::Options {
    table::Options {
        name: args.name.clone(),
        from: args.from.clone(),
        to: args.to.clone(),
        to_name: args.to_name.clone(),
        share: f64::from(args.share) / 100.0,
        changes: table::Changes::Included,
        follow: false,
        keep_existing: false,
        may_begin: false,
        allow_deletions: false,
        home: PathBuf::new(),
    }
}

/// One directory for each copy. The way back has its own.
fn table_place(args: &Table, only_changes: bool) -> String {
    let Table { name, from, to, to_name, .. } = args;
    let to_name = to_name.as_ref().map(|name| format!("-{name}")).unwrap_or_default();
    format!("table-{name}-{from}-{to}{to_name}{}", if only_changes { "-changes" } else { "" })
}

async fn copy_bucket(context: &Context, args: &CopyBucket) -> Outcome {
    let options = bucket::Options {
        kms_key: args.kms_key.clone(),
        part_bytes: args.part_size * MIB,
        keep_existing: args.keep_existing,
        may_begin: args.begin || is_cutover(),
        allow_deletions: args.allow_deletions,
        only_changes: args.only_changes,
        follow: args.follow.then_some(args.every),
        ..bucket_options(&args.bucket)?
    };
    let report = Report::default();
    let Some(copied) = watched(context, &args.bucket.source, &report, bucket::copy(&options, &report)).await? else {
        return Ok(Exit::Interrupted);
    };
    let value = json!({ "source": args.bucket.source, "target": args.bucket.target, "outcome": copied });
    context.output.either(&value, || render::bucket_copied(&args.bucket, &copied))?;
    Ok(match (copied.conflicts.is_empty(), copied.failed.is_empty() && copied.unsettled == 0) {
        (false, _) => Exit::Refused,
        (true, false) => Exit::Failed,
        (true, true) => Exit::Ok,
    })
}

fn bucket_options(args: &Bucket) -> Result<bucket::Options, Failure> {
    let prefix: String =
        args.prefix.chars().map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '_' }).collect();
    let place = format!("bucket-{}-{}{}{prefix}", args.source, args.target, if prefix.is_empty() { "" } else { "-" });
    Ok(bucket::Options {
        source: args.source.clone(),
        target: args.target.clone(),
        asked: args.region.clone(),
        prefix: args.prefix.clone(),
        exclude: args.exclude.clone(),
        kms_key: None,
        part_bytes: 0,
        keep_existing: false,
        may_begin: false,
        allow_deletions: false,
        only_changes: false,
        follow: None,
        home: home(args.state.clone(), &place)?,
    })
}

async fn copy_secrets(context: &Context, args: &CopySecrets) -> Outcome {
    let options = secrets::Options {
        kms_key: args.kms_key.clone(),
        replace: args.replace,
        replicate: args.replicate,
        ..secret_options(&args.secrets)
    };
    shown(context, &secrets::copy(&options).await.map_err(failure)?)
}

fn secret_options(args: &Secrets) -> secrets::Options {
    secrets::Options {
        from: args.from.clone(),
        to: args.to.clone(),
        prefix: args.prefix.clone(),
        kms_key: None,
        replace: false,
        replicate: false,
    }
}

async fn verify_secrets(context: &Context, args: &Secrets) -> Outcome {
    shown(context, &secrets::verify(&secret_options(args)).await.map_err(failure)?)
}

fn shown(context: &Context, outcomes: &[secrets::Outcome]) -> Outcome {
    context.output.either(&json!({ "secrets": outcomes }), || render::secrets(outcomes, context.output.paint))?;
    Ok(if outcomes.iter().all(|outcome| outcome.fate.is_good()) { Exit::Ok } else { Exit::Failed })
}

async fn verify_table(context: &Context, VerifyTable { table: args, ignore_settings }: &VerifyTable) -> Outcome {
    let (options, report) = (table_options(args), Report::default());
    let comparing = table::verify::verify(&options, !ignore_settings, &report);
    let Some(compared) = watched(context, &args.name, &report, comparing).await? else {
        return Ok(Exit::Interrupted);
    };
    context.output.either(&compared, || render::table_compared(args, &compared))?;
    Ok(if compared.equal { Exit::Ok } else { Exit::Failed })
}

async fn verify_bucket(context: &Context, VerifyBucket { bucket: args, ignore_settings }: &VerifyBucket) -> Outcome {
    let (options, report) = (bucket_options(args)?, Report::default());
    let comparing = bucket::verify::verify(&options, !ignore_settings, &report);
    let Some(compared) = watched(context, &args.source, &report, comparing).await? else {
        return Ok(Exit::Interrupted);
    };
    context.output.either(&compared, || render::bucket_compared(args, &compared))?;
    Ok(if compared.equal { Exit::Ok } else { Exit::Failed })
}

/// Shows progress until the work ends. Returns `None` if the user pressed Ctrl-C.
async fn watched<T>(
    context: &Context,
    name: &str,
    report: &Report,
    work: impl Future<Output = Result<T, CopyError>>,
) -> Result<Option<T>, Failure> {
    tokio::select! {
        ended = work => ended.map(Some).map_err(failure),
        () = tell(context, name, report) => Ok(None),
        _ = tokio::signal::ctrl_c() => {
            context.output.note("stopped; the same command continues from here");
            Ok(None)
        }
    }
}

/// Never ends.
async fn tell(context: &Context, name: &str, report: &Report) {
    let every = if std::io::stderr().is_terminal() { WATCHED_EVERY } else { LOGGED_EVERY };
    loop {
        tokio::time::sleep(every).await;
        context.output.note(&render::progress(name, &report.progress()));
    }
}

fn home(given: Option<PathBuf>, place: &str) -> Result<PathBuf, Failure> {
    given.map_or_else(|| super::state_dir("mesh-copy", place), Ok)
}

fn failure(error: CopyError) -> Failure {
    match error {
        CopyError::Refused { reason, hint } => {
            let failure = Failure::refused(reason);
            hint.into_iter().fold(failure, Failure::hint)
        }
        CopyError::File { .. } => Failure::failed(error.to_string()),
        CopyError::Call(call) => {
            let said = call.to_string();
            if let Some(permission) = call.missing_permission() {
                return Failure::new(Exit::NotAllowed, said)
                    .hint(format!("your AWS credentials need the permission {permission}"));
            }
            if call.is_of_credentials() {
                return Failure::new(Exit::NotAllowed, said)
                    .hint(format!("AWS does not accept the credentials: they may have expired. {CREDENTIALS}"));
            }
            match call {
                CallError::Credentials(_) => Failure::new(Exit::NotAllowed, said).hint(CREDENTIALS),
                CallError::Unanswered { .. } => Failure::new(Exit::Unreachable, said)
                    .hint("the progress is saved: the same command continues from here"),
                CallError::Refused { action: "dynamodb:DescribeTable", ref code, .. }
                    if code == "ResourceNotFoundException" =>
                {
                    Failure::refused(said)
                        .hint("both tables must exist: create the target table with the same keys as the source")
                }
                CallError::Refused { .. } | CallError::Unreadable { .. } | CallError::NoAuthorities => {
                    Failure::failed(said)
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_permission_is_named_and_has_its_exit_code() {
        let refused = |action, code: &str| CallError::Refused {
            action,
            code: code.to_owned(),
            message: "no".to_owned(),
            status: 400,
        };
        let denied = failure(refused("dynamodb:Scan", "AccessDeniedException").into());
        assert_eq!(denied.exit, Exit::NotAllowed);
        assert!(denied.hint.is_some_and(|hint| hint.contains("dynamodb:Scan")));
        let expired = failure(refused("dynamodb:Scan", "ExpiredTokenException").into());
        assert_eq!(expired.exit, Exit::NotAllowed);
        assert!(expired.hint.is_some_and(|hint| hint.contains("aws sso login")));
        assert_eq!(failure(refused("dynamodb:Scan", "Other").into()).exit, Exit::Failed);
    }
}
