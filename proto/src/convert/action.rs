use mesh_core::kinds::Act;
use mesh_core::kinds::api_gateway::{ApiStage, Throttle};
use mesh_core::manifest::RecordSet;
use mesh_core::manifest::steps::Soak;
use mesh_core::model::time::duration_millis;
use mesh_core::plan::shift::Shares;
use mesh_core::plan::{Action, DnsStep, FormerInstance, PostgresStep, RdsStep, SecurityGroupPurpose, StageStep};

use crate::DecodeError;
use crate::bounds::COMPOSED_BYTES_MAX;
use crate::convert::resource::encode_placement;
use crate::fields::{Fields, by_name, strings};
use crate::v1::{self, action::Action as Wire};

enums! {
    v1::SecurityGroupPurpose, "SecurityGroupPurpose" => SecurityGroupPurpose { Fence, FencePrimary, Unfence }
}

by_value!(Action => v1::Action);

impl From<&Action> for v1::Action {
    fn from(action: &Action) -> Self {
        let action = match action.clone() {
            Action::Rds(RdsStep::SetSecurityGroups { instance, security_groups, purpose }) => {
                Wire::RdsSetSecurityGroups(v1::RdsSetSecurityGroups {
                    instance,
                    security_groups: strings(&security_groups),
                    purpose: v1::SecurityGroupPurpose::from(purpose).into(),
                })
            }
            Action::Rds(RdsStep::CheckReplica {
                instance,
                source_instance,
                source_region,
                closed_security_group,
                standalone_ok,
            }) => Wire::RdsCheckReplica(v1::RdsCheckReplica {
                instance,
                source_instance,
                source_region: source_region.to_string(),
                closed_security_group,
                standalone_ok,
            }),
            Action::Rds(RdsStep::Reboot { instance }) => Wire::RdsReboot(v1::RdsReboot { instance }),
            Action::Rds(RdsStep::AwaitCaughtUp { instance }) => {
                Wire::RdsAwaitCaughtUp(v1::RdsAwaitCaughtUp { instance })
            }
            Action::Grant => Wire::Grant(v1::Nothing {}),
            Action::Rds(RdsStep::Promote { instance, backup_retention_days }) => {
                Wire::RdsPromote(v1::RdsPromote { instance, backup_retention_days })
            }
            Action::Rds(RdsStep::Snapshot { instance, snapshot }) => {
                Wire::RdsSnapshot(v1::RdsSnapshot { instance, snapshot })
            }
            Action::Rds(RdsStep::AwaitLag { instance, lag_max }) => {
                Wire::RdsAwaitLag(v1::RdsAwaitLag { instance, lag_max_ms: duration_millis(lag_max) })
            }
            Action::Rds(RdsStep::CheckFormer { former }) => Wire::RdsCheckFormer(former.into()),
            Action::Rds(RdsStep::SetAside { former }) => Wire::RdsSetAside(former.into()),
            Action::Rds(RdsStep::CreateReplica { former }) => Wire::RdsCreateReplica(former.into()),
            Action::Rds(RdsStep::SetParameterGroup { former }) => Wire::RdsSetParameterGroup(former.into()),
            Action::Rds(RdsStep::SetBackupRetention { instance, days }) => {
                Wire::RdsSetBackupRetention(v1::RdsSetBackupRetention { instance, days })
            }
            Action::Dns(step) => encode_dns(step),
            Action::Postgres(PostgresStep::CheckReplica { instance, source, promoted_ok }) => {
                Wire::PostgresCheckReplica(v1::PostgresCheckReplica {
                    instance: Some((&instance).into()),
                    source: Some((&source).into()),
                    promoted_ok,
                })
            }
            Action::HookFence { hook } => Wire::HookFence(hook),
            Action::RunProgram { program } => Wire::RunProgram((&program).into()),
            Action::Wait { lasting, gates } => Wire::Soak((&Soak { lasting, gates }).into()),
            Action::Approve { question } => Wire::Question((&question).into()),
            Action::Rehearse => Wire::Rehearse(v1::Nothing {}),
            Action::OtherRun { kind, to, shares } => Wire::OtherRun(v1::OtherRun {
                kind: v1::PlanKind::from(kind).into(),
                to: to.to_string(),
                shares: shares.weights().clone(),
            }),
            Action::HookUnfence { hook } => Wire::HookUnfence(hook),
            Action::ApiGateway(StageStep::Close { api, stage }) => {
                Wire::ApiGatewayClose(v1::ApiGatewayStage { api, stage, rate: 0, burst: 0 })
            }
            Action::ApiGateway(StageStep::Open { api, stage, open: Throttle { rate, burst } }) => {
                Wire::ApiGatewayOpen(v1::ApiGatewayStage { api, stage, rate, burst })
            }
            Action::Postgres(PostgresStep::Fence { instance, replica_ok }) => {
                Wire::PostgresFence(v1::PostgresFence { instance: Some((&instance).into()), replica_ok })
            }
            Action::Postgres(PostgresStep::Unfence { instance }) => Wire::PostgresUnfence((&instance).into()),
            Action::Postgres(PostgresStep::AwaitCaughtUp { instance }) => {
                Wire::PostgresAwaitCaughtUp((&instance).into())
            }
            Action::Postgres(PostgresStep::AwaitLag { instance, source, lag_max }) => {
                Wire::PostgresAwaitLag(v1::PostgresAwaitLag {
                    instance: Some((&instance).into()),
                    source: Some((&source).into()),
                    lag_max_ms: duration_millis(lag_max),
                })
            }
            Action::Postgres(PostgresStep::Clients { instance, source, percent }) => {
                Wire::PostgresClients(v1::PostgresClients {
                    instance: Some((&instance).into()),
                    source: Some((&source).into()),
                    percent,
                })
            }
            Action::ResolversAnswer { names } => {
                let name = |(record, sets): (String, Vec<RecordSet>)| v1::ResolvedName {
                    record,
                    sets: sets.iter().map(Into::into).collect(),
                };
                Wire::ResolversAnswer(v1::ResolversAnswer { names: names.into_iter().map(name).collect() })
            }
            Action::ClientsLeave { from, balancers, percent } => {
                Wire::ClientsLeave(v1::ClientsLeave { from: from.into(), balancers: strings(&balancers), percent })
            }
            Action::Postgres(PostgresStep::Promote { instance }) => Wire::PostgresPromote((&instance).into()),
            Action::Postgres(PostgresStep::Rejoin { instance, source }) => Wire::PostgresRejoin(v1::PostgresRejoin {
                instance: Some((&instance).into()),
                source: Some((&source).into()),
            }),
            Action::HttpVerify { url, expect_status, body_contains, consecutive } => {
                let expect_status = u32::from(expect_status);
                Wire::HttpVerify(v1::HttpVerify { url, expect_status, body_contains, consecutive })
            }
            Action::Kind { act } => Wire::Kind(act.into()),
            Action::Notify { outlet, alert } => {
                Wire::Notify(v1::Notify { outlet: Some((&outlet).into()), alert: Some((&alert).into()) })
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
            Wire::RdsSetSecurityGroups(v1::RdsSetSecurityGroups { instance, security_groups, purpose }) => {
                const F: Fields = Fields("RdsSetSecurityGroups");
                Ok(Self::Rds(RdsStep::SetSecurityGroups {
                    instance: F.text("instance", instance)?,
                    security_groups: F.text_set("security_groups", security_groups)?,
                    purpose: F.enumeration::<v1::SecurityGroupPurpose, _>("purpose", purpose)?,
                }))
            }
            Wire::RdsCheckReplica(v1::RdsCheckReplica {
                instance,
                source_instance,
                source_region,
                closed_security_group,
                standalone_ok,
            }) => {
                const F: Fields = Fields("RdsCheckReplica");
                Ok(Self::Rds(RdsStep::CheckReplica {
                    instance: F.text("instance", instance)?,
                    source_instance: F.text("source_instance", source_instance)?,
                    source_region: F.name("source_region", source_region)?,
                    closed_security_group: F.text("closed_security_group", closed_security_group)?,
                    standalone_ok,
                }))
            }
            Wire::RdsReboot(v1::RdsReboot { instance }) => {
                Ok(Self::Rds(RdsStep::Reboot { instance: Fields("RdsReboot").text("instance", instance)? }))
            }
            Wire::RdsAwaitCaughtUp(v1::RdsAwaitCaughtUp { instance }) => Ok(Self::Rds(RdsStep::AwaitCaughtUp {
                instance: Fields("RdsAwaitCaughtUp").text("instance", instance)?,
            })),
            Wire::Grant(v1::Nothing {}) => Ok(Self::Grant),
            Wire::Kind(act) => Ok(Self::Kind { act: Act::try_from(act)? }),
            Wire::RdsPromote(v1::RdsPromote { instance, backup_retention_days }) => {
                let instance = Fields("RdsPromote").text("instance", instance)?;
                Ok(Self::Rds(RdsStep::Promote { instance, backup_retention_days }))
            }
            Wire::RdsSnapshot(v1::RdsSnapshot { instance, snapshot }) => {
                const F: Fields = Fields("RdsSnapshot");
                Ok(Self::Rds(RdsStep::Snapshot {
                    instance: F.text("instance", instance)?,
                    snapshot: F.text("snapshot", snapshot)?,
                }))
            }
            Wire::RdsAwaitLag(v1::RdsAwaitLag { instance, lag_max_ms }) => {
                const F: Fields = Fields("RdsAwaitLag");
                let lag_max = F.duration("lag_max_ms", lag_max_ms)?;
                Ok(Self::Rds(RdsStep::AwaitLag { instance: F.text("instance", instance)?, lag_max }))
            }
            Wire::RdsCheckFormer(former) => Ok(Self::Rds(RdsStep::CheckFormer { former: former.try_into()? })),
            Wire::RdsSetAside(former) => Ok(Self::Rds(RdsStep::SetAside { former: former.try_into()? })),
            Wire::RdsCreateReplica(former) => Ok(Self::Rds(RdsStep::CreateReplica { former: former.try_into()? })),
            Wire::RdsSetParameterGroup(former) => {
                Ok(Self::Rds(RdsStep::SetParameterGroup { former: former.try_into()? }))
            }
            Wire::RdsSetBackupRetention(v1::RdsSetBackupRetention { instance, days }) => {
                let instance = Fields("RdsSetBackupRetention").text("instance", instance)?;
                Ok(Self::Rds(RdsStep::SetBackupRetention { instance, days }))
            }
            Wire::Route53Replace(v1::Route53Replace { zone_id, record, sets }) => {
                let (zone_id, record, sets) = decode_name(Fields("Route53Replace"), "zone_id", zone_id, record, sets)?;
                Ok(Self::Dns(DnsStep::Route53Replace { zone_id, record, sets }))
            }
            Wire::Route53Check(v1::Route53Check { zone_id, record, sets }) => {
                let (zone_id, record, sets) = decode_name(Fields("Route53Check"), "zone_id", zone_id, record, sets)?;
                Ok(Self::Dns(DnsStep::Route53Check { zone_id, record, sets }))
            }
            Wire::Route53CreateToken(v1::Route53CreateToken { zone_id, record }) => {
                let (zone_id, record, _) =
                    decode_name(Fields("Route53CreateToken"), "zone_id", zone_id, record, vec![])?;
                Ok(Self::Dns(DnsStep::Route53CreateToken { zone_id, record }))
            }
            Wire::Route53HealthCheck(v1::Route53HealthCheck { about, url, passes }) => {
                const F: Fields = Fields("Route53HealthCheck");
                let (about, url) = (F.name("about", about)?, F.text("url", url)?);
                Ok(Self::Dns(DnsStep::Route53HealthCheck { about, url, passes }))
            }
            Wire::Route53SetUp(v1::Route53SetUp { zone_id, record, sets, checked_by }) => {
                const F: Fields = Fields("Route53SetUp");
                let (zone_id, record, sets) = decode_name(F, "zone_id", zone_id, record, sets)?;
                let step = |(set, step): (String, String)| Ok((set, F.name("checked_by", step)?));
                let checked_by = checked_by.into_iter().map(step).collect::<Result<_, DecodeError>>()?;
                Ok(Self::Dns(DnsStep::Route53SetUp { zone_id, record, sets, checked_by }))
            }
            Wire::SteerCheck(it) => {
                steered(it, |(zone_id, record, sets)| DnsStep::SteerCheck { zone_id, record, sets })
            }
            Wire::SteerMove(it) => steered(it, |(zone_id, record, sets)| DnsStep::SteerMove { zone_id, record, sets }),
            Wire::DnsCheck(it) => plain(it, |(zone, record, sets)| DnsStep::DnsCheck { zone, record, sets }),
            Wire::DnsReplace(it) => plain(it, |(zone, record, sets)| DnsStep::DnsReplace { zone, record, sets }),
            Wire::MeshDnsCheck(it) => plain(it, |(zone, record, sets)| DnsStep::MeshDnsCheck { zone, record, sets }),
            Wire::MeshDnsAnswer(it) => plain(it, |(zone, record, sets)| DnsStep::MeshDnsAnswer { zone, record, sets }),
            Wire::DnsCreateToken(it) => plain(it, |(zone, record, _)| DnsStep::DnsCreateToken { zone, record }),
            Wire::PostgresCheckReplica(v1::PostgresCheckReplica { instance, source, promoted_ok }) => {
                const F: Fields = Fields("PostgresCheckReplica");
                let (instance, source) = (F.message("instance", instance)?, F.message("source", source)?);
                Ok(Self::Postgres(PostgresStep::CheckReplica { instance, source, promoted_ok }))
            }
            Wire::RunProgram(program) => Ok(Self::RunProgram { program: program.try_into()? }),
            Wire::Soak(soak) => {
                let Soak { lasting, gates } = Fields("Action").nested("soak", soak)?;
                Ok(Self::Wait { lasting, gates })
            }
            Wire::Question(question) => Ok(Self::Approve { question: Fields("Action").nested("question", question)? }),
            Wire::Rehearse(v1::Nothing {}) => Ok(Self::Rehearse),
            Wire::OtherRun(v1::OtherRun { kind, to, shares }) => {
                const F: Fields = Fields("OtherRun");
                Ok(Self::OtherRun {
                    kind: F.enumeration::<v1::PlanKind, _>("kind", kind)?,
                    to: F.name("to", to)?,
                    shares: Shares::read(shares).map_err(|error| F.refuse("shares", error.to_string()))?,
                })
            }
            Wire::HookFence(hook) => Ok(Self::HookFence { hook: Fields("Action").text("hook_fence", hook)? }),
            Wire::HookUnfence(hook) => Ok(Self::HookUnfence { hook: Fields("Action").text("hook_unfence", hook)? }),
            Wire::ApiGatewayClose(wire) => Ok(ApiStage::try_from(wire)?.closing()),
            Wire::ApiGatewayOpen(wire) => Ok(ApiStage::try_from(wire)?.opening()),
            Wire::PostgresFence(v1::PostgresFence { instance, replica_ok }) => {
                Ok(Self::Postgres(PostgresStep::Fence {
                    instance: Fields("PostgresFence").message("instance", instance)?,
                    replica_ok,
                }))
            }
            Wire::PostgresUnfence(instance) => {
                Ok(Self::Postgres(PostgresStep::Unfence { instance: instance.try_into()? }))
            }
            Wire::PostgresAwaitCaughtUp(instance) => {
                Ok(Self::Postgres(PostgresStep::AwaitCaughtUp { instance: instance.try_into()? }))
            }
            Wire::PostgresAwaitLag(v1::PostgresAwaitLag { instance, source, lag_max_ms }) => {
                const F: Fields = Fields("PostgresAwaitLag");
                let (instance, source) = (F.message("instance", instance)?, F.message("source", source)?);
                Ok(Self::Postgres(PostgresStep::AwaitLag {
                    instance,
                    source,
                    lag_max: F.duration("lag_max_ms", lag_max_ms)?,
                }))
            }
            Wire::PostgresClients(v1::PostgresClients { instance, source, percent }) => {
                const F: Fields = Fields("PostgresClients");
                let (instance, source) = (F.message("instance", instance)?, F.message("source", source)?);
                Ok(Self::Postgres(PostgresStep::Clients { instance, source, percent }))
            }
            Wire::ResolversAnswer(v1::ResolversAnswer { names }) => {
                const F: Fields = Fields("ResolversAnswer");
                let names: Vec<(String, Vec<RecordSet>)> = F.list("names", names)?;
                Ok(Self::ResolversAnswer { names: names.into_iter().collect() })
            }
            Wire::ClientsLeave(v1::ClientsLeave { from, balancers, percent }) => {
                const F: Fields = Fields("ClientsLeave");
                let (from, balancers) = (F.name("from", from)?, F.text_set("balancers", balancers)?);
                Ok(Self::ClientsLeave { from, balancers, percent })
            }
            Wire::PostgresPromote(instance) => {
                Ok(Self::Postgres(PostgresStep::Promote { instance: instance.try_into()? }))
            }
            Wire::PostgresRejoin(v1::PostgresRejoin { instance, source }) => {
                const F: Fields = Fields("PostgresRejoin");
                Ok(Self::Postgres(PostgresStep::Rejoin {
                    instance: F.message("instance", instance)?,
                    source: F.message("source", source)?,
                }))
            }
            Wire::HttpVerify(verify) => decode_verify(verify),
            Wire::Notify(v1::Notify { outlet, alert }) => {
                const F: Fields = Fields("Notify");
                Ok(Self::Notify { outlet: F.message("outlet", outlet)?, alert: F.message("alert", alert)? })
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

impl From<FormerInstance> for v1::RdsFormer {
    fn from(former: FormerInstance) -> Self {
        let FormerInstance {
            instance,
            aside,
            closed_security_group,
            security_groups,
            source_instance,
            source_region,
            instances,
            placement,
        } = former;
        Self {
            instance,
            aside,
            closed_security_group,
            source_instance,
            source_region: source_region.into(),
            security_groups: strings(&security_groups),
            instances: by_name(&instances, String::clone),
            placement: encode_placement(&placement),
        }
    }
}

impl TryFrom<v1::RdsFormer> for FormerInstance {
    type Error = DecodeError;

    fn try_from(wire: v1::RdsFormer) -> Result<Self, DecodeError> {
        const F: Fields = Fields("RdsFormer");
        Ok(Self {
            instance: F.text("instance", wire.instance)?,
            aside: F.text("aside", wire.aside)?,
            closed_security_group: F.text("closed_security_group", wire.closed_security_group)?,
            security_groups: F.text_set("security_groups", wire.security_groups)?,
            source_instance: F.text("source_instance", wire.source_instance)?,
            source_region: F.name("source_region", wire.source_region)?,
            instances: F.text_map("instances", wire.instances)?,
            placement: F.optional("placement", wire.placement)?.unwrap_or_default(),
        })
    }
}

fn encode_dns(step: DnsStep) -> Wire {
    let encode = |sets: Vec<RecordSet>| sets.iter().map(Into::into).collect();
    let steered = |zone_id, record, sets| v1::SteeredName { zone_id, record, sets: encode(sets) };
    let plain = |zone, record, sets| v1::DnsName { zone, record, sets: encode(sets) };
    match step {
        DnsStep::Route53Check { zone_id, record, sets } => {
            Wire::Route53Check(v1::Route53Check { zone_id, record, sets: encode(sets) })
        }
        DnsStep::Route53Replace { zone_id, record, sets } => {
            Wire::Route53Replace(v1::Route53Replace { zone_id, record, sets: encode(sets) })
        }
        DnsStep::Route53CreateToken { zone_id, record } => {
            Wire::Route53CreateToken(v1::Route53CreateToken { zone_id, record })
        }
        DnsStep::Route53HealthCheck { about, url, passes } => {
            Wire::Route53HealthCheck(v1::Route53HealthCheck { about: about.into(), url, passes })
        }
        DnsStep::Route53SetUp { zone_id, record, sets, checked_by } => {
            let checked_by = checked_by.into_iter().map(|(set, step)| (set, step.into())).collect();
            Wire::Route53SetUp(v1::Route53SetUp { zone_id, record, sets: encode(sets), checked_by })
        }
        DnsStep::SteerCheck { zone_id, record, sets } => Wire::SteerCheck(steered(zone_id, record, sets)),
        DnsStep::SteerMove { zone_id, record, sets } => Wire::SteerMove(steered(zone_id, record, sets)),
        DnsStep::DnsCheck { zone, record, sets } => Wire::DnsCheck(plain(zone, record, sets)),
        DnsStep::DnsReplace { zone, record, sets } => Wire::DnsReplace(plain(zone, record, sets)),
        DnsStep::DnsCreateToken { zone, record } => Wire::DnsCreateToken(plain(zone, record, Vec::new())),
        DnsStep::MeshDnsCheck { zone, record, sets } => Wire::MeshDnsCheck(plain(zone, record, sets)),
        DnsStep::MeshDnsAnswer { zone, record, sets } => Wire::MeshDnsAnswer(plain(zone, record, sets)),
    }
}

/// A zone, a name in it, and the name's record sets.
type Name = (String, String, Vec<RecordSet>);

fn decode_name(
    of: Fields,
    zone_field: &'static str,
    zone: String,
    record: String,
    sets: Vec<v1::RecordSet>,
) -> Result<Name, DecodeError> {
    Ok((of.text(zone_field, zone)?, of.text("record", record)?, of.list("sets", sets)?))
}

fn steered(wire: v1::SteeredName, step: fn(Name) -> DnsStep) -> Result<Action, DecodeError> {
    decode_name(Fields("SteeredName"), "zone_id", wire.zone_id, wire.record, wire.sets).map(step).map(Action::Dns)
}

fn plain(wire: v1::DnsName, step: fn(Name) -> DnsStep) -> Result<Action, DecodeError> {
    decode_name(Fields("DnsName"), "zone", wire.zone, wire.record, wire.sets).map(step).map(Action::Dns)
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
