//! Approval keys, and what is signed with them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_core::auth::{enroll_subject, revoke_subject, signing_time, skip_subject};
use mesh_core::kinds::dns::{RecordStep, RoutingMechanism};
use mesh_core::model::ids::StepId;
use mesh_core::plan::{Direction, Step};
use mesh_core::policy::progress::current_stall;
use mesh_core::state::run::{Approval, RequiredAction, Run, RunState};
use mesh_runtime::clock::unix_now;
use mesh_view::action::{ActionPrompt, is_fencing_source, signature_lifetime};
use serde_json::json;

use super::Context;
use crate::args::SigningArgs;
use crate::args::admin::{KeyCommand, SignArgs};
use crate::args::run::ApproveArgs;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::Mesh;
use crate::prompt::confirm;
use crate::render::table::Table;
use crate::render::{json as shapes, text};
use crate::signing::{self, Signer};

/// Most approvals one command sends.
const APPROVALS_MAX: usize = 16;

pub async fn keys(context: &Context, command: KeyCommand) -> CommandResult {
    match command {
        KeyCommand::List => list(context).await,
        KeyCommand::Sign(args) => sign_subject(context, args),
        KeyCommand::Generate { name, owner, output } => {
            let public = Signer::generate(name, &owner, &output)?;
            let public_path = signing::public_path(&output);
            context.output.emit(&public, || {
                format!("{} (private: keep it)\n{} (public: to be enrolled)", output.display(), public_path.display())
            })?;
            Ok(Exit::Ok)
        }
        KeyCommand::Enroll { public, approvals, yes } => enroll(context, &public, &approvals.approvals, yes).await,
        KeyCommand::Revoke { key, approvals, yes } => {
            let subject = revoke_subject(&key);
            let question = format!("Type yes to revoke {key}; its signatures will no longer be valid:");
            confirm(&question, &["yes", key.as_str()], yes, "revoke a key")?;
            let approvals = load_approvals(&approvals.approvals, &subject)?;
            context.mesh()?.revoke(&key, &approvals).await.map_err(|failure| with_approval_hint(failure, &subject))?;
            context.output.emit(&json!({ "key": key, "revoked": true }), || format!("{key} is revoked"))?;
            Ok(Exit::Ok)
        }
    }
}

async fn list(context: &Context) -> CommandResult {
    let keys = context.mesh()?.keys().await?;
    let values: Vec<_> = keys
        .iter()
        .map(|(name, key)| {
            json!({
                "key": name, "owner": key.owner, "public_key": hex::encode(&key.public_key),
                "enrolled_by": key.enrolled_by, "enrolled_at": key.enrolled_at,
            })
        })
        .collect();
    context.output.emit(&values, || {
        let mut table = Table::new(&["key", "owner", "enrolled", "by", "public key"]).optional_columns(1);
        for (name, key) in &keys {
            table.row(vec![
                name.to_string(),
                key.owner.clone(),
                text::time(key.enrolled_at),
                text::person(&key.enrolled_by),
                hex::encode(&key.public_key),
            ]);
        }
        if table.is_empty() {
            "no keys are enrolled: two-person decisions are not possible yet".to_owned()
        } else {
            table.render("", context.output.style.width)
        }
    })?;
    Ok(Exit::Ok)
}

async fn enroll(context: &Context, path: &Path, approvals: &[PathBuf], yes: bool) -> CommandResult {
    let (public, bytes) = signing::load_public(path)?;
    let subject = enroll_subject(&public.key, &public.owner, &public.public_key);
    context.output.note(&format!("key    {}\nowner  {}\npublic {}", public.key, public.owner, public.public_key));
    confirm("Type yes to let this key approve:", &["yes", public.key.as_str()], yes, "enroll a key")?;
    let approvals = load_approvals(approvals, &subject)?;
    let mesh = context.mesh()?;
    mesh.enroll(&public.key, &public.owner, &bytes, &approvals)
        .await
        .map_err(|failure| with_approval_hint(failure, &subject))?;
    context.output.emit(&json!({ "key": public.key, "owner": public.owner, "enrolled": true }), || {
        format!("{} of {} is enrolled", public.key, public.owner)
    })?;
    Ok(Exit::Ok)
}

/// Reads approval files; each must be for `subject`.
pub fn load_approvals(paths: &[PathBuf], subject: &str) -> Result<Vec<Approval>, Failure> {
    if paths.len() > APPROVALS_MAX {
        return Err(Failure::usage(format!("at most {APPROVALS_MAX} approvals can be given")));
    }
    let load = |path: &PathBuf| {
        let approval = signing::load_approval(path)?;
        if approval.subject != subject {
            let message = format!("{} approves {:?}, not {subject:?}", path.display(), approval.subject);
            return Err(Failure::usage(message));
        }
        Ok(approval)
    };
    paths.iter().map(load).collect()
}

/// The hint for a request that was refused for lack of approvals.
pub fn with_approval_hint(failure: Failure, subject: &str) -> Failure {
    if failure.exit != Exit::Refused || failure.hint.is_some() {
        return failure;
    }
    failure.hint(format!(
        "if approvals are missing, two people sign:  meshctl admin key sign --subject {subject:?} --key FILE --file \
         APPROVAL\n      then run this command again with both files as --approval"
    ))
}

fn sign_subject(context: &Context, command: SignArgs) -> CommandResult {
    let SignArgs { subject, key, minutes, output, yes } = command;
    let mesh = crate::profile::load(context.profile.as_deref())?.mesh;
    let signer = Signer::load(&key)?;
    context.output.note(&format!("mesh     {mesh}\nsubject  {subject}\nkey      {} of {}", signer.key, signer.owner));
    confirm("Type yes to sign this:", &["yes"], yes, "sign")?;
    let approval = signer.sign(&mesh, &subject, unix_now(), Duration::from_secs(minutes * 60))?;
    signing::save_approval(&approval, &output)?;
    let value = json!({ "key": approval.key, "subject": subject, "expires_at": approval.expires_at, "file": output });
    context
        .output
        .emit(&value, || format!("{} (valid until {})", output.display(), text::time(approval.expires_at)))?;
    Ok(Exit::Ok)
}

pub async fn approve(context: &Context, args: &ApproveArgs) -> CommandResult {
    let mesh = context.mesh()?;
    let signer = load_signer(context, &args.signing)?;
    let run = mesh.run(&args.run).await?;
    let (statement, subject) = match &args.skip {
        Some(step) => (describe_skip(&run, step)?, skip_subject(&run.id, step, &run.plan_hash)),
        None => {
            let prompt = ActionPrompt::approve(&run, args.step.as_ref(), &signer.owner)?;
            (prompt.to_string(), prompt.subject)
        }
    };
    let (run, missing) = sign(context, &mesh, &signer, &run, (&statement, &subject), &args.signing).await?;
    let is_still_fencing = is_fencing_source(&run);
    let value = json!({ "run": shapes::run(&run), "missing": missing });
    context.output.emit(&value, || match missing {
        0 if is_still_fencing => format!(
            "{} has all signatures it needs. It still tries to fence {}, and continues without proof if that \
             fails.",
            run.id, run.plan.from
        ),
        0 => format!("{} has all signatures it needs and continues: `meshctl run watch {}`", run.id, run.id),
        missing => {
            let skip = args.skip.as_ref().map(|step| format!(" --skip {step}")).unwrap_or_default();
            let step = args.step.as_ref().map(|step| format!(" --step {step}")).unwrap_or_default();
            format!(
                "signed. Signatures still needed: {missing}. The next person runs:  meshctl run approve {}{skip}{step}",
                run.id
            )
        }
    })?;
    Ok(Exit::Ok)
}

pub(super) fn load_signer(context: &Context, args: &SigningArgs) -> Result<Signer, Failure> {
    let mut signer = Signer::load(&approval_key(context, args.key.as_deref())?)?;
    if let Some(name) = &args.key_name {
        signer.key = name.clone();
    }
    Ok(signer)
}

/// Shows the subject, prompts, and submits the signature. Returns the number of missing approvals.
pub(super) async fn sign(
    context: &Context,
    mesh: &Mesh,
    signer: &Signer,
    run: &Run,
    (statement, subject): (&str, &str),
    args: &SigningArgs,
) -> Result<(Run, u32), Failure> {
    context.output.note(statement);
    let question = format!("Type {} to sign this with {}:", run.id, signer.key);
    confirm(&question, &["yes", run.id.as_str()], args.yes, "approve")?;
    let lifetime =
        args.minutes.map_or_else(|| signature_lifetime(subject), |minutes| Duration::from_secs(minutes * 60));
    let now = signing_time(unix_now(), mesh.run_snapshot(&run.id).await?.now);
    let approval = signer.sign(mesh.name(), subject, now, lifetime)?;
    mesh.approve(&run.id, &approval).await
}

fn describe_skip(run: &Run, id: &StepId) -> Result<String, Failure> {
    if run.retries_forever(Direction::Forward) && run.state == RunState::Running {
        return describe_permanent_loss(run, id);
    }
    let reason = if let RunState::Blocked { reason, need: RequiredAction::Decision { step } } = &run.state
        && step == id
    {
        Some(reason)
    } else {
        current_stall(run, id).map(|stall| &stall.reason)
    };
    let (Some(step), Some(reason)) = (run.plan.step(id), reason) else {
        return Err(Failure::refused(format!("{} is {}: it does not wait for {id}", run.id, run.state.name()))
            .hint(format!("`meshctl run show {}` shows what it waits for", run.id)));
    };
    if step.is_recheck(run.direction()) {
        return Ok(format!(
            "You are about to state that the database in {target} accepts no writes.\n  run            {}\n  \
             service        {}\n  plan           {}\n  now            {reason}\n  The mesh then unfences {}. If \
             {target} was promoted, two databases accept writes.",
            run.id,
            run.plan.service,
            run.plan_hash,
            run.plan.from,
            target = step.region,
        ));
    }
    let consequence = if let Some(RecordStep { record, .. }) =
        step.action.record_routed_by(RoutingMechanism::ZoneUpdate)
    {
        format!("Clients of {record} stay where they are until you run: meshctl traffic repair {}", run.plan.service)
    } else {
        "Nothing else does the work of this step.".to_owned()
    };
    Ok(format!(
        "You are about to skip a step: the run continues as if it were done.\n  run            {}\n  \
         service        {}: {}\n  plan           {}\n  step           {id}: {}\n  action         {}\n  \
         now            {reason}\n  {consequence}",
        run.id,
        run.plan.service,
        crate::render::plan::route(&run.plan),
        run.plan_hash,
        step.title,
        crate::render::plan::action(&step.action),
    ))
}

/// Describes the database that the approver confirms as lost. A deferred fence is retried until this confirmation.
fn describe_permanent_loss(run: &Run, id: &StepId) -> Result<String, Failure> {
    let is_pending =
        |step: &&Step| run.steps.get(&step.id).is_some_and(|execution| !execution.forward.state.is_settled());
    let Some(step) = run.plan.step(id).filter(is_pending) else {
        return Err(Failure::refused(format!("{} does not wait for {id}", run.id))
            .hint(format!("`meshctl run show {}` shows what it waits for", run.id)));
    };
    Ok(format!(
        "You are about to confirm that the database that this step would fence is gone permanently, and never \
         accepts a write again.\n  run            {}\n  service        {}\n  region         {}\n  step           \
         {id}: {}\n  action         {}\n  If it comes back anyway, the mesh does not fence it, and two regions \
         could accept writes.",
        run.id,
        run.plan.service,
        run.plan.from,
        step.title,
        crate::render::plan::action(&step.action),
    ))
}

/// The caller's key: the given file, or else the profile's. The commands that the mesh prints for everybody name no
/// key.
pub fn approval_key(context: &Context, explicit: Option<&Path>) -> Result<PathBuf, Failure> {
    if let Some(path) = explicit {
        return Ok(path.to_owned());
    }
    let profile = crate::profile::load(context.profile.as_deref())?;
    profile.approval_key.ok_or_else(|| {
        Failure::usage("no key to sign with").hint(
            "give --key FILE, or write `approval_key = \"FILE\"` into your profile; `meshctl admin key generate` \
             makes one",
        )
    })
}
