//! Who may do what in a cluster: access entries map a caller to a role, or to rules as RBAC has them.

use serde::{Deserialize, Serialize};

use super::request::{ApiRequest, Target, Verb};
use super::status::Status;
use crate::eks::Cluster;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Access {
    Role(Role),
    Rules(Vec<RbacRule>),
}

/// A rule of a Role in one namespace or, without one, of a ClusterRole. `*` stands for all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RbacRule {
    #[serde(default)]
    pub namespace: Option<String>,
    pub api_groups: Vec<String>,
    pub resources: Vec<String>,
    pub verbs: Vec<String>,
}

impl RbacRule {
    fn allows(&self, request: &ApiRequest) -> bool {
        let (group, resource) = request.target.resource();
        // Of a namespace itself, the request is one in that namespace.
        let namespace =
            if request.target == Target::Namespaces { &request.scope.name } else { &request.scope.namespace };
        let lists = |all: &[String], value: &str| all.iter().any(|listed| listed == "*" || listed == value);
        self.namespace.as_ref().is_none_or(|rule_namespace| rule_namespace == namespace)
            && lists(&self.api_groups, group)
            && lists(&self.resources, resource)
            && lists(&self.verbs, request.verb.name())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Known, and bound to no role.
    None,
    View,
    Edit,
}

impl Access {
    fn allows(&self, request: &ApiRequest) -> bool {
        match self {
            Self::Role(Role::None) => false,
            Self::Role(Role::View) => matches!(request.verb, Verb::Get | Verb::List),
            Self::Role(Role::Edit) => true,
            Self::Rules(rules) => rules.iter().any(|rule| rule.allows(request)),
        }
    }
}

/// A caller, as its token proves it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    Anonymous,
    User { name: String, arn: String },
}

/// A caller without an access entry is no user of the cluster (401); one whose role lacks the verb is refused (403).
pub fn authorize(cluster: &Cluster, identity: &Identity, request: &ApiRequest) -> Result<(), Status> {
    if request.target == Target::Version {
        return Ok(());
    }
    let (user, allowed) = match identity {
        Identity::Anonymous => ("system:anonymous", false),
        Identity::User { name, arn } => match &cluster.access {
            None => (arn.as_str(), true),
            Some(entries) => (arn.as_str(), entries.get(name).ok_or_else(Status::unauthorized)?.allows(request)),
        },
    };
    if allowed { Ok(()) } else { Err(forbidden(user, request)) }
}

fn forbidden(user: &str, request: &ApiRequest) -> Status {
    let (group, resource) = request.target.resource();
    let named = if request.scope.name.is_empty() { String::new() } else { format!(" \"{}\"", request.scope.name) };
    let scope = if request.scope.namespace.is_empty() {
        " at the cluster scope".to_owned()
    } else {
        format!(" in the namespace \"{}\"", request.scope.namespace)
    };
    let qualified = if group.is_empty() { resource.to_owned() } else { format!("{resource}.{group}") };
    let verb = request.verb.name();
    let message = format!(
        "{qualified}{named} is forbidden: User \"{user}\" cannot {verb} resource \"{resource}\" in API group \"{group}\"{scope}"
    );
    Status {
        subject: Some(Box::new((group.to_owned(), resource.to_owned(), request.scope.name.clone()))),
        ..Status::new(403, "Forbidden", message)
    }
}
