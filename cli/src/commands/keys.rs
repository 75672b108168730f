//! Approval keys, and what is signed with them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_core::auth::{enroll_subject, revoke_subject, signing_time, skip_subject};
use mesh_core::kinds::dns::{Mechanism, RecordStep};
use mesh_core::model::ids::StepId;
use mesh_core::plan::{Direction, Step};
use mesh_core::policy::progress::stalled;
use mesh_core::state::run::{Approval, Need, Run, RunState};
use mesh_runtime::clock::unix_now;
use mesh_view::action::{Offer, closes_old_region_now, valid_for};
use serde_json::json;

use super::Context;
use crate::args::Signing;
use crate::args::admin::{KeysCommand, Sign};
use crate::args::run::Approve;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::mesh::Mesh;
use crate::prompt::confirm;
use crate::render::table::Table;
use crate::render::{json as shapes, text};
use crate::signing::{self, Signer};

/// Most approvals one command sends.
const APPROVALS_MAX: usize = 16;

pub async fn keys(context: &Context, command: KeysCommand) -> Outcome {
    match command {
        KeysCommand::List => list(context).await,
        KeysCommand::Sign(args) => approval(context, args),
        KeysCommand::Generate { name, owner, output } => {
            let public = Signer::generate(name, &owner, &output)?;
            let public_path = signing::public_path(&output);
            context.output.either(&public, || {
                format!("{} (private: keep it)\n{} (public: to be enrolled)", output.display(), public_path.display())
            })?;
            Ok(Exit::Ok)
        }
        KeysCommand::Enroll { public, approvals, yes } => enroll(context, &public, &approvals.approvals, yes).await,
        KeysCommand::Revoke { key, approvals, yes } => {
            let subject = revoke_subject(&key);
            let question = format!("Type yes to revoke {key}; its signatures will no longer be valid:");
            confirm(&question, &["yes", key.as_str()], yes, "revoke a key")?;
            let approvals = load_approvals(&approvals.approvals, &subject)?;
            context.mesh()?.revoke(&key, &approvals).await.map_err(|failure| needs_approval(failure, &subject))?;
            context.output.either(&json!({ "key": key, "revoked": true }), || format!("{key} is revoked"))?;
            Ok(Exit::Ok)
        }
    }
}

async fn list(context: &Context) -> Outcome {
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
    context.output.either(&values, || {
        let mut table = Table::new(&["key", "owner", "enrolled", "by", "public key"]).spare(1);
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
            table.render("", context.output.paint.width)
        }
    })?;
    Ok(Exit::Ok)
}

async fn enroll(context: &Context, path: &Path, approvals: &[PathBuf], yes: bool) -> Outcome {
    let (public, bytes) = signing::load_public(path)?;
    let subject = enroll_subject(&public.key, &public.owner, &public.public_key);
    context.output.note(&format!("key    {}\nowner  {}\npublic {}", public.key, public.owner, public.public_key));
    confirm("Type yes to let this key approve:", &["yes", public.key.as_str()], yes, "enroll a key")?;
    let approvals = load_approvals(approvals, &subject)?;
    let mesh = context.mesh()?;
    mesh.enroll(&public.key, &public.owner, &bytes, &approvals)
        .await
        .map_err(|failure| needs_approval(failure, &subject))?;
    context.output.either(&json!({ "key": public.key, "owner": public.owner, "enrolled": true }), || {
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
            let signed = format!("{} approves {:?}, not {subject:?}", path.display(), approval.subject);
            return Err(Failure::usage(signed));
        }
        Ok(approval)
    };
    paths.iter().map(load).collect()
}

/// The hint for a request that was refused for lack of approvals.
pub fn needs_approval(failure: Failure, subject: &str) -> Failure {
    if failure.exit != Exit::Refused || failure.hint.is_some() {
        return failure;
    }
    failure.hint(format!(
        "if approvals are missing, two people sign:  meshctl admin key sign --subject {subject:?} --key FILE --file \
         APPROVAL\n      then run this command again with both files as --approval"
    ))
}

fn approval(context: &Context, command: Sign) -> Outcome {
    let Sign { subject, key, minutes, output, yes } = command;
    let mesh = crate::profile::load(context.profile.as_deref())?.mesh;
    let signer = Signer::load(&key)?;
    context.output.note(&format!("mesh     {mesh}\nsubject  {subject}\nkey      {} of {}", signer.key, signer.owner));
    confirm("Type yes to sign this:", &["yes"], yes, "sign")?;
    let approval = signer.sign(&mesh, &subject, unix_now(), Duration::from_secs(minutes * 60))?;
    signing::save_approval(&approval, &output)?;
    let value = json!({ "key": approval.key, "subject": subject, "expires_at": approval.expires_at, "file": output });
    context
        .output
        .either(&value, || format!("{} (valid until {})", output.display(), text::time(approval.expires_at)))?;
    Ok(Exit::Ok)
}

pub async fn approve(context: &Context, args: &Approve) -> Outcome {
    let mesh = context.mesh()?;
    let signer = signer(context, &args.signing)?;
    let run = mesh.run(&args.run).await?;
    let (shown, subject) = match &args.skip {
        Some(step) => (what_is_skipped(&run, step)?, skip_subject(&run.id, step, &run.plan_hash)),
        None => {
            let offer = Offer::approve(&run, args.step.as_ref(), &signer.owner)?;
            (offer.to_string(), offer.subject)
        }
    };
    let (run, missing) = sign(context, &mesh, &signer, &run, (&shown, &subject), &args.signing).await?;
    let early = closes_old_region_now(&run);
    let value = json!({ "run": shapes::run(&run), "missing": missing });
    context.output.either(&value, || match missing {
        0 if early => format!(
            "{} has all signatures it needs. It still tries to close {}, and continues without proof if that fails.",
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

pub(super) fn signer(context: &Context, given: &Signing) -> Result<Signer, Failure> {
    let mut signer = Signer::load(&approval_key(context, given.key.as_deref())?)?;
    if let Some(name) = &given.key_name {
        signer.key = name.clone();
    }
    Ok(signer)
}

/// Shows what is signed, asks, and sends it. Returns how many people are still missing.
pub(super) async fn sign(
    context: &Context,
    mesh: &Mesh,
    signer: &Signer,
    run: &Run,
    (shown, subject): (&str, &str),
    how: &Signing,
) -> Result<(Run, u32), Failure> {
    context.output.note(shown);
    let question = format!("Type {} to sign this with {}:", run.id, signer.key);
    confirm(&question, &["yes", run.id.as_str()], how.yes, "approve")?;
    let lasting = how.minutes.map_or_else(|| valid_for(subject), |minutes| Duration::from_secs(minutes * 60));
    let now = signing_time(unix_now(), mesh.see(&run.id).await?.now);
    let approval = signer.sign(mesh.name(), subject, now, lasting)?;
    mesh.approve(&run.id, &approval).await
}

fn what_is_skipped(run: &Run, id: &StepId) -> Result<String, Failure> {
    if run.is_endless(Direction::Forward) && run.state == RunState::Running {
        return what_is_gone(run, id);
    }
    let reason = if let RunState::Held { reason, need: Need::Decision { step } } = &run.state
        && step == id
    {
        Some(reason)
    } else {
        stalled(run, id).map(|stall| &stall.reason)
    };
    let (Some(step), Some(reason)) = (run.plan.step(id), reason) else {
        return Err(Failure::refused(format!("{} is {}: it does not wait for {id}", run.id, run.state.name()))
            .hint(format!("`meshctl run show {}` shows what it waits for", run.id)));
    };
    if step.is_recheck(run.direction()) {
        return Ok(format!(
            "You are about to state that the database in {target} accepts no writes.\n  run            {}\n  service        \
             {}\n  plan           {}\n  now            {reason}\n  The mesh then reopens {}. If {target} was promoted, two \
             databases accept writes.",
            run.id,
            run.plan.service,
            run.plan_hash,
            run.plan.from,
            target = step.region,
        ));
    }
    let afterwards = if let Some(RecordStep { record, .. }) = step.action.moves_by(Mechanism::ZoneUpdate) {
        format!("Clients of {record} stay where they are until you run: meshctl traffic repair {}", run.plan.service)
    } else {
        "Nothing else does the work of this step.".to_owned()
    };
    Ok(format!(
        "You are about to skip a step: the run continues as if it were done.\n  run            {}\n  service        \
         {}: {}\n  plan           {}\n  step           {id}: {}\n  does           {}\n  now            {reason}\n  \
         {afterwards}",
        run.id,
        run.plan.service,
        crate::render::plan::way(&run.plan),
        run.plan_hash,
        step.title,
        crate::render::plan::action(&step.action),
    ))
}

/// Describes what the person confirms as gone. A run that closes a returning region never gives up without this
/// confirmation.
fn what_is_gone(run: &Run, id: &StepId) -> Result<String, Failure> {
    let left = |step: &&Step| run.steps.get(&step.id).is_some_and(|work| !work.forward.state.is_settled());
    let Some(step) = run.plan.step(id).filter(left) else {
        return Err(Failure::refused(format!("{} does not wait for {id}", run.id))
            .hint(format!("`meshctl run show {}` shows what it waits for", run.id)));
    };
    Ok(format!(
        "You are about to confirm that the database that this step would close is gone for good, and never accepts a \
         write again.\n  run            {}\n  service        {}\n  region         {}\n  step           {id}: {}\n  \
         does           {}\n  If it comes back anyway, the mesh does not close it, and two regions could accept writes.",
        run.id,
        run.plan.service,
        run.plan.from,
        step.title,
        crate::render::plan::action(&step.action),
    ))
}

/// The caller's key: the given file, or else the profile's. The commands that the mesh prints for everybody name no
/// key.
pub fn approval_key(context: &Context, given: Option<&Path>) -> Result<PathBuf, Failure> {
    if let Some(path) = given {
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
