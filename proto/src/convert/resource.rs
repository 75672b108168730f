use mesh_core::manifest::{Placement, PostgresInstance, RdsInstance, Resource, ResourceKind};

use crate::DecodeError;
use crate::fields::{Fields, by_name, strings};
use crate::v1::{self, resource::Kind};

impl From<&Resource> for v1::Resource {
    fn from(resource: &Resource) -> Self {
        let Resource { name, kind } = resource;
        let kind = match kind {
            ResourceKind::Rds { instances, backup_retention_days } => Kind::Rds(v1::RdsResource {
                instances: by_name(instances, Into::into),
                backup_retention_days: *backup_retention_days,
            }),
            ResourceKind::Postgresql { instances } => {
                Kind::Postgresql(v1::PostgresResource { instances: by_name(instances, Into::into) })
            }
            ResourceKind::Declared(declared) => Kind::Declared(declared.into()),
        };
        Self { name: name.clone(), kind: Some(kind) }
    }
}

impl TryFrom<v1::Resource> for Resource {
    type Error = DecodeError;

    fn try_from(wire: v1::Resource) -> Result<Self, DecodeError> {
        const F: Fields = Fields("Resource");
        let v1::Resource { name, kind } = wire;
        Ok(Self { name: F.text("name", name)?, kind: F.message("kind", kind)? })
    }
}

impl TryFrom<Kind> for ResourceKind {
    type Error = DecodeError;

    fn try_from(wire: Kind) -> Result<Self, DecodeError> {
        match wire {
            Kind::Rds(v1::RdsResource { instances, backup_retention_days }) => {
                const F: Fields = Fields("RdsResource");
                Ok(Self::Rds {
                    instances: F.map("instances", instances, |path, instance| F.nested(path, instance))?,
                    backup_retention_days,
                })
            }
            Kind::Postgresql(v1::PostgresResource { instances }) => {
                const F: Fields = Fields("PostgresResource");
                Ok(Self::Postgresql { instances: F.map("instances", instances, |path, wire| F.nested(path, wire))? })
            }
            Kind::Declared(declared) => Ok(Self::Declared(Fields("Resource").nested("declared", declared)?)),
        }
    }
}

impl From<&PostgresInstance> for v1::PostgresInstance {
    fn from(instance: &PostgresInstance) -> Self {
        let PostgresInstance { host, port, database, user, password_file, ca_file, data_directory } = instance.clone();
        Self { host, port: u32::from(port), database, user, password_file, ca_file, data_directory }
    }
}

impl TryFrom<v1::PostgresInstance> for PostgresInstance {
    type Error = DecodeError;

    fn try_from(wire: v1::PostgresInstance) -> Result<Self, DecodeError> {
        const F: Fields = Fields("PostgresInstance");
        let v1::PostgresInstance { host, port, database, user, password_file, ca_file, data_directory } = wire;
        Ok(Self {
            host: F.text("host", host)?,
            port: u16::try_from(port).map_err(|_| F.refuse("port", format!("{port} is no port")))?,
            database: F.text("database", database)?,
            user: F.text("user", user)?,
            password_file: F.text_optional("password_file", password_file)?,
            ca_file: F.text_optional("ca_file", ca_file)?,
            data_directory: F.text_optional("data_directory", data_directory)?,
        })
    }
}

impl From<&RdsInstance> for v1::RdsInstance {
    fn from(rds: &RdsInstance) -> Self {
        let RdsInstance { instance, security_groups, closed_security_group, placement } = rds;
        Self {
            instance: instance.clone(),
            security_groups: strings(security_groups),
            closed_security_group: closed_security_group.clone(),
            placement: encode_placement(placement),
        }
    }
}

impl TryFrom<v1::RdsInstance> for RdsInstance {
    type Error = DecodeError;

    fn try_from(wire: v1::RdsInstance) -> Result<Self, DecodeError> {
        const F: Fields = Fields("RdsInstance");
        let v1::RdsInstance { instance, security_groups, closed_security_group, placement } = wire;
        Ok(Self {
            instance: F.text("instance", instance)?,
            security_groups: F.text_set("security_groups", security_groups)?,
            closed_security_group: F.text("closed_security_group", closed_security_group)?,
            placement: F.optional("placement", placement)?.unwrap_or_default(),
        })
    }
}

/// Returns `None` for an empty placement, which matches the encoding of older versions.
pub(super) fn encode_placement(placement: &Placement) -> Option<v1::RdsPlacement> {
    let Placement { subnet_group, kms_key, parameter_group } = placement.clone();
    let wire = v1::RdsPlacement { subnet_group, kms_key, parameter_group };
    (wire != v1::RdsPlacement::default()).then_some(wire)
}

impl TryFrom<v1::RdsPlacement> for Placement {
    type Error = DecodeError;

    fn try_from(wire: v1::RdsPlacement) -> Result<Self, DecodeError> {
        const F: Fields = Fields("RdsPlacement");
        let v1::RdsPlacement { subnet_group, kms_key, parameter_group } = wire;
        Ok(Self {
            subnet_group: F.text_optional("subnet_group", subnet_group)?,
            kms_key: F.text_optional("kms_key", kms_key)?,
            parameter_group: F.text_optional("parameter_group", parameter_group)?,
        })
    }
}
