use mesh_core::manifest::RecordSet;
use mesh_core::manifest::steps::Soak;
use mesh_core::plan::Action;
use mesh_core::plan::shift::Shares;

use crate::DecodeError;
use crate::bounds::COMPOSED_BYTES_MAX;
use crate::fields::{Fields, strings};
use crate::v1::{self, action::Action as Wire};

by_value!(Action => v1::Action);

impl From<&Action> for v1::Action {
    fn from(action: &Action) -> Self {
        let action = match action.clone() {
            Action::Grant => Wire::Grant(v1::Nothing {}),
            Action::HookFence { hook } => Wire::HookFence(hook),
            Action::RunProgram { program } => Wire::RunProgram((&program).into()),
            Action::Wait { duration, gates } => Wire::Soak((&Soak { duration, gates }).into()),
            Action::Approve { question } => Wire::Question((&question).into()),
            Action::Preflight => Wire::Preflight(v1::Nothing {}),
            Action::ChildRun { kind, to, shares } => Wire::ChildRun(v1::ChildRun {
                kind: v1::PlanKind::from(kind).into(),
                to: to.to_string(),
                shares: shares.weights().clone(),
            }),
            Action::HookUnfence { hook } => Wire::HookUnfence(hook),
            Action::AwaitDnsPropagation { names } => {
                let name = |(record, sets): (String, Vec<RecordSet>)| v1::ResolvedName {
                    record,
                    sets: sets.iter().map(Into::into).collect(),
                };
                Wire::AwaitDnsPropagation(v1::AwaitDnsPropagation { names: names.into_iter().map(name).collect() })
            }
            Action::AwaitClientDrain { from, balancers, percent } => Wire::AwaitClientDrain(v1::AwaitClientDrain {
                from: from.into(),
                balancers: strings(&balancers),
                percent,
            }),
            Action::HttpVerify { url, expect_status, body_contains, consecutive } => {
                let expect_status = u32::from(expect_status);
                Wire::HttpVerify(v1::HttpVerify { url, expect_status, body_contains, consecutive })
            }
            Action::Resource(step) => Wire::Resource((&step).into()),
            Action::Notify { receiver, alert } => {
                Wire::Notify(v1::Notify { receiver: Some((&receiver).into()), alert: Some((&alert).into()) })
            }
            Action::SnsNotify { topic_arn, subject, message, possible_repeat } => {
                Wire::SnsNotify(v1::SnsNotify { topic_arn, subject, message, possible_repeat })
            }
        };
        Self { action: Some(action) }
    }
}

impl TryFrom<v1::Action> for Action {
    type Error = DecodeError;

    fn try_from(wire: v1::Action) -> Result<Self, DecodeError> {
        match Fields("Action").required("action", wire.action)? {
            Wire::Grant(v1::Nothing {}) => Ok(Self::Grant),
            Wire::Resource(step) => Ok(Self::Resource(Fields("Action").nested("resource", step)?)),
            Wire::RunProgram(program) => Ok(Self::RunProgram { program: program.try_into()? }),
            Wire::Soak(soak) => {
                let Soak { duration, gates } = Fields("Action").nested("soak", soak)?;
                Ok(Self::Wait { duration, gates })
            }
            Wire::Question(question) => Ok(Self::Approve { question: Fields("Action").nested("question", question)? }),
            Wire::Preflight(v1::Nothing {}) => Ok(Self::Preflight),
            Wire::ChildRun(v1::ChildRun { kind, to, shares }) => {
                const F: Fields = Fields("ChildRun");
                Ok(Self::ChildRun {
                    kind: F.enumeration::<v1::PlanKind, _>("kind", kind)?,
                    to: F.name("to", to)?,
                    shares: Shares::from_weights(shares).map_err(|error| F.refuse("shares", error.to_string()))?,
                })
            }
            Wire::HookFence(hook) => Ok(Self::HookFence { hook: Fields("Action").text("hook_fence", hook)? }),
            Wire::HookUnfence(hook) => Ok(Self::HookUnfence { hook: Fields("Action").text("hook_unfence", hook)? }),
            Wire::AwaitDnsPropagation(v1::AwaitDnsPropagation { names }) => {
                const F: Fields = Fields("AwaitDnsPropagation");
                let names: Vec<(String, Vec<RecordSet>)> = F.list("names", names)?;
                Ok(Self::AwaitDnsPropagation { names: names.into_iter().collect() })
            }
            Wire::AwaitClientDrain(v1::AwaitClientDrain { from, balancers, percent }) => {
                const F: Fields = Fields("AwaitClientDrain");
                let (from, balancers) = (F.name("from", from)?, F.text_set("balancers", balancers)?);
                Ok(Self::AwaitClientDrain { from, balancers, percent })
            }
            Wire::HttpVerify(verify) => decode_verify(verify),
            Wire::Notify(v1::Notify { receiver, alert }) => {
                const F: Fields = Fields("Notify");
                Ok(Self::Notify { receiver: F.message("receiver", receiver)?, alert: F.message("alert", alert)? })
            }
            Wire::SnsNotify(v1::SnsNotify { topic_arn, subject, message, possible_repeat }) => {
                const F: Fields = Fields("SnsNotify");
                Ok(Self::SnsNotify {
                    topic_arn: F.text("topic_arn", topic_arn)?,
                    subject: F.text_max("subject", subject, COMPOSED_BYTES_MAX)?,
                    message: F.text_max("message", message, COMPOSED_BYTES_MAX)?,
                    possible_repeat,
                })
            }
        }
    }
}

impl TryFrom<v1::ResolvedName> for (String, Vec<RecordSet>) {
    type Error = DecodeError;

    fn try_from(wire: v1::ResolvedName) -> Result<Self, DecodeError> {
        const F: Fields = Fields("ResolvedName");
        let v1::ResolvedName { record, sets } = wire;
        Ok((F.text("record", record)?, F.list("sets", sets)?))
    }
}

fn decode_verify(wire: v1::HttpVerify) -> Result<Action, DecodeError> {
    const F: Fields = Fields("HttpVerify");
    let v1::HttpVerify { url, expect_status, body_contains, consecutive } = wire;
    let body = |text| F.text_max("body_contains", text, COMPOSED_BYTES_MAX);
    Ok(Action::HttpVerify {
        url: F.text_max("url", url, COMPOSED_BYTES_MAX)?,
        expect_status: F.status("expect_status", expect_status)?,
        body_contains: body_contains.map(body).transpose()?,
        consecutive,
    })
}
