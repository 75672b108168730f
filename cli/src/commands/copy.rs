//! `tools copy`: tables, buckets and secrets to another region, with the person's own AWS credentials and without a mesh.

use std::future::Future;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;

use mesh_copy::{CallError, CopyError, ProgressTracker, bucket, secrets, table};
use mesh_core::policy::migration::REVERSE_COPY_PREFIX;
use serde_json::json;

use super::Context;
use crate::args::copy::{
    BucketPair, CopyBucketArgs, CopyCommand, CopySecretsArgs, CopyTableArgs, SecretSelector, TablePair,
    VerifyBucketArgs, VerifyCommand, VerifyTableArgs,
};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::render::copy as render;

/// The interval between progress lines, on a terminal and in a log.
const TERMINAL_PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const LOG_PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
const MIB: u64 = 1024 * 1024;
const CREDENTIALS_HINT: &str = "this command uses the credentials of `aws`; after `aws sso login`: eval \"$(aws configure \
                           export-credentials --format env)\"";

pub async fn copy(context: &Context, command: CopyCommand) -> CommandResult {
    match command {
        CopyCommand::Table(args) => copy_table(context, &args).await,
        CopyCommand::Bucket(args) => copy_bucket(context, &args).await,
        CopyCommand::Secrets(args) => copy_secrets(context, &args).await,
        CopyCommand::Verify { verify: VerifyCommand::Table(args) } => verify_table(context, &args).await,
        CopyCommand::Verify { verify: VerifyCommand::Bucket(args) } => verify_bucket(context, &args).await,
        CopyCommand::Verify { verify: VerifyCommand::Secrets(args) } => verify_secrets(context, &args).await,
    }
}

async fn copy_table(context: &Context, args: &CopyTableArgs) -> CommandResult {
    let changes = match (args.only_changes, args.without_changes) {
        (true, _) => table::ChangeMode::Only,
        (false, true) => table::ChangeMode::Excluded,
        (false, false) => table::ChangeMode::Included,
    };
    let options = table::TableOptions {
        changes,
        follow: args.follow,
        keep_existing: args.keep_existing,
        may_begin: args.begin || is_cutover(),
        allow_deletions: args.allow_deletions,
        state_dir: resolve_state_dir(args.state.clone(), &table_state_name(&args.table, args.only_changes))?,
        ..table_options(&args.table)
    };
    let report = ProgressTracker::default();
    let Some(outcome) = with_progress(context, &args.table.name, &report, table::copy(&options, &report)).await? else {
        return Ok(Exit::Interrupted);
    };
    let TablePair { name, from, to, .. } = &args.table;
    let value = json!({ "table": name, "from": from, "to": to, "progress": outcome });
    context.output.emit(&value, || render::table_result(&args.table, &outcome))?;
    Ok(Exit::Ok)
}

/// Whether an agent runs this command as the step of a cutover that begins the copy back.
fn is_cutover() -> bool {
    std::env::var("MESH_STEP").is_ok_and(|step| step.starts_with(REVERSE_COPY_PREFIX))
}

fn table_options(args: &TablePair) -> table::TableOptions {
    table::TableOptions {
        name: args.name.clone(),
        from: args.from.clone(),
        to: args.to.clone(),
        to_name: args.to_name.clone(),
        share: f64::from(args.share) / 100.0,
        changes: table::ChangeMode::Included,
        follow: false,
        keep_existing: false,
        may_begin: false,
        allow_deletions: false,
        state_dir: PathBuf::new(),
    }
}

/// One directory for each copy. The reverse direction has its own.
fn table_state_name(args: &TablePair, only_changes: bool) -> String {
    let TablePair { name, from, to, to_name, .. } = args;
    let to_name = to_name.as_ref().map(|name| format!("-{name}")).unwrap_or_default();
    format!("table-{name}-{from}-{to}{to_name}{}", if only_changes { "-changes" } else { "" })
}

async fn copy_bucket(context: &Context, args: &CopyBucketArgs) -> CommandResult {
    let options = bucket::BucketOptions {
        kms_key: args.kms_key.clone(),
        part_bytes: args.part_size * MIB,
        keep_existing: args.keep_existing,
        may_begin: args.begin || is_cutover(),
        allow_deletions: args.allow_deletions,
        only_changes: args.only_changes,
        follow: args.follow.then_some(args.every),
        ..bucket_options(&args.bucket)?
    };
    let report = ProgressTracker::default();
    let Some(outcome) = with_progress(context, &args.bucket.source, &report, bucket::copy(&options, &report)).await?
    else {
        return Ok(Exit::Interrupted);
    };
    let value = json!({ "source": args.bucket.source, "target": args.bucket.target, "outcome": outcome });
    context.output.emit(&value, || render::bucket_result(&args.bucket, &outcome))?;
    Ok(match (outcome.conflicts.is_empty(), outcome.failed.is_empty() && outcome.still_changing == 0) {
        (false, _) => Exit::Refused,
        (true, false) => Exit::Failed,
        (true, true) => Exit::Ok,
    })
}

fn bucket_options(args: &BucketPair) -> Result<bucket::BucketOptions, Failure> {
    let prefix: String =
        args.prefix.chars().map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '_' }).collect();
    let state_name =
        format!("bucket-{}-{}{}{prefix}", args.source, args.target, if prefix.is_empty() { "" } else { "-" });
    Ok(bucket::BucketOptions {
        source: args.source.clone(),
        target: args.target.clone(),
        lookup_region: args.region.clone(),
        prefix: args.prefix.clone(),
        exclude: args.exclude.clone(),
        kms_key: None,
        part_bytes: 0,
        keep_existing: false,
        may_begin: false,
        allow_deletions: false,
        only_changes: false,
        follow: None,
        state_dir: resolve_state_dir(args.state.clone(), &state_name)?,
    })
}

async fn copy_secrets(context: &Context, args: &CopySecretsArgs) -> CommandResult {
    let options = secrets::SecretsOptions {
        kms_key: args.kms_key.clone(),
        replace: args.replace,
        replicate: args.replicate,
        ..secret_options(&args.secrets)
    };
    print_secrets(context, &secrets::copy(&options).await.map_err(to_failure)?)
}

fn secret_options(args: &SecretSelector) -> secrets::SecretsOptions {
    secrets::SecretsOptions {
        from: args.from.clone(),
        to: args.to.clone(),
        prefix: args.prefix.clone(),
        kms_key: None,
        replace: false,
        replicate: false,
    }
}

async fn verify_secrets(context: &Context, args: &SecretSelector) -> CommandResult {
    print_secrets(context, &secrets::verify(&secret_options(args)).await.map_err(to_failure)?)
}

fn print_secrets(context: &Context, outcomes: &[secrets::SecretOutcome]) -> CommandResult {
    context.output.emit(&json!({ "secrets": outcomes }), || render::secrets(outcomes, context.output.style))?;
    Ok(if outcomes.iter().all(|outcome| outcome.status.is_in_sync()) { Exit::Ok } else { Exit::Failed })
}

async fn verify_table(
    context: &Context,
    VerifyTableArgs { table: args, ignore_settings }: &VerifyTableArgs,
) -> CommandResult {
    let (options, report) = (table_options(args), ProgressTracker::default());
    let task = table::verify::verify(&options, !ignore_settings, &report);
    let Some(comparison) = with_progress(context, &args.name, &report, task).await? else {
        return Ok(Exit::Interrupted);
    };
    context.output.emit(&comparison, || render::table_comparison(args, &comparison))?;
    Ok(if comparison.equal { Exit::Ok } else { Exit::Failed })
}

async fn verify_bucket(
    context: &Context,
    VerifyBucketArgs { bucket: args, ignore_settings }: &VerifyBucketArgs,
) -> CommandResult {
    let (options, report) = (bucket_options(args)?, ProgressTracker::default());
    let task = bucket::verify::verify(&options, !ignore_settings, &report);
    let Some(comparison) = with_progress(context, &args.source, &report, task).await? else {
        return Ok(Exit::Interrupted);
    };
    context.output.emit(&comparison, || render::bucket_comparison(args, &comparison))?;
    Ok(if comparison.equal { Exit::Ok } else { Exit::Failed })
}

/// Shows progress until the work ends. Returns `None` if the user pressed Ctrl-C.
async fn with_progress<T>(
    context: &Context,
    name: &str,
    report: &ProgressTracker,
    task: impl Future<Output = Result<T, CopyError>>,
) -> Result<Option<T>, Failure> {
    tokio::select! {
        result = task => result.map(Some).map_err(to_failure),
        () = report_progress(context, name, report) => Ok(None),
        _ = tokio::signal::ctrl_c() => {
            context.output.note("stopped; the same command continues from here");
            Ok(None)
        }
    }
}

/// Never ends.
async fn report_progress(context: &Context, name: &str, report: &ProgressTracker) {
    let interval = if std::io::stderr().is_terminal() { TERMINAL_PROGRESS_INTERVAL } else { LOG_PROGRESS_INTERVAL };
    loop {
        tokio::time::sleep(interval).await;
        context.output.note(&render::progress(name, &report.progress()));
    }
}

fn resolve_state_dir(explicit: Option<PathBuf>, state_name: &str) -> Result<PathBuf, Failure> {
    explicit.map_or_else(|| super::state_dir("mesh-copy", state_name), Ok)
}

fn to_failure(error: CopyError) -> Failure {
    match error {
        CopyError::Refused { reason, hint } => {
            let failure = Failure::refused(reason);
            hint.into_iter().fold(failure, Failure::hint)
        }
        CopyError::File { .. } => Failure::failed(error.to_string()),
        CopyError::Call(call) => {
            let message = call.to_string();
            if let Some(permission) = call.missing_permission() {
                return Failure::new(Exit::NotAllowed, message)
                    .hint(format!("your AWS credentials need the permission {permission}"));
            }
            if call.is_credentials_error() {
                return Failure::new(Exit::NotAllowed, message)
                    .hint(format!("AWS does not accept the credentials: they may have expired. {CREDENTIALS_HINT}"));
            }
            match call {
                CallError::Credentials(_) => Failure::new(Exit::NotAllowed, message).hint(CREDENTIALS_HINT),
                CallError::Unanswered { .. } => Failure::new(Exit::Unreachable, message)
                    .hint("the progress is saved: the same command continues from here"),
                CallError::Refused { action: "dynamodb:DescribeTable", ref code, .. }
                    if code == "ResourceNotFoundException" =>
                {
                    Failure::refused(message)
                        .hint("both tables must exist: create the target table with the same keys as the source")
                }
                CallError::Refused { .. } | CallError::Unreadable { .. } | CallError::NoCaCertificates => {
                    Failure::failed(message)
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
        let denied = to_failure(refused("dynamodb:Scan", "AccessDeniedException").into());
        assert_eq!(denied.exit, Exit::NotAllowed);
        assert!(denied.hint.is_some_and(|hint| hint.contains("dynamodb:Scan")));
        let expired = to_failure(refused("dynamodb:Scan", "ExpiredTokenException").into());
        assert_eq!(expired.exit, Exit::NotAllowed);
        assert!(expired.hint.is_some_and(|hint| hint.contains("aws sso login")));
        assert_eq!(to_failure(refused("dynamodb:Scan", "Other").into()).exit, Exit::Failed);
    }
}
