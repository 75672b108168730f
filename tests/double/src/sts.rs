use crate::error::ApiError;
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;
use crate::world::file::AccessKey;

const SESSION_MS: u64 = 3_600_000;

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    match call.operation.as_str() {
        "GetCallerIdentity" => {
            let key = world.access_keys.get(&call.access_key);
            let name = key.map(|key| key.name.clone()).unwrap_or_default();
            let account = key.and_then(|key| key.account.clone()).unwrap_or_else(|| world.account.clone());
            Ok(Node::map()
                .with("Arn", format!("arn:aws:iam::{account}:user/{name}"))
                .with("UserId", format!("AIDA{}", call.access_key))
                .with("Account", account))
        }
        "AssumeRole" => assume(world, &call.input),
        other => Err(ApiError::unsupported(format!("sts {other}"))),
    }
}

/// Any role of any account, with no policy. `mfa` of the settings reports which roles want a code.
fn assume(world: &mut World, input: &Node) -> Result<Node, ApiError> {
    let (role, session) = (input.required("RoleArn")?, input.required("RoleSessionName")?);
    let parts: Vec<&str> = role.splitn(6, ':').collect();
    let ["arn", _, "iam", "", account, name] = parts.as_slice() else {
        return Err(ApiError::bad("ValidationError", format!("{role} is invalid")));
    };
    let mfa = (input.str("SerialNumber"), input.str("TokenCode"));
    let denied = |reason: &str| ApiError::new(403, "AccessDenied", reason);
    match (world.settings.mfa.get(&role), mfa) {
        (None, (None, None)) => {}
        (Some(expected), (Some(_), Some(code))) if *expected == code => {}
        (_, (Some(_), Some(_))) => {
            return Err(denied("MultiFactorAuthentication failed with invalid MFA one time pass code. "));
        }
        _ => return Err(denied(&format!("User is not authorized to perform: sts:AssumeRole on resource: {role}"))),
    }
    let id = format!("ASIA{}", world.random_id(16));
    let (secret, token) = (world.random_id(40), world.random_id(64));
    let key = AccessKey {
        id: id.clone(),
        secret: secret.clone(),
        name: name.trim_start_matches("role/").to_owned(),
        region: None,
        policy: None,
        token: Some(token.clone()),
        account: Some((*account).to_owned()),
    };
    world.access_keys.insert(id.clone(), key);
    let credentials = Node::map()
        .with("AccessKeyId", &id)
        .with("SecretAccessKey", secret)
        .with("SessionToken", token)
        .with("Expiration", Node::Time(world.now_ms + SESSION_MS));
    let user = Node::map()
        .with("AssumedRoleId", format!("{id}:{session}"))
        .with("Arn", format!("arn:aws:sts::{account}:assumed-{name}/{session}"));
    Ok(Node::map().with("Credentials", credentials).with("AssumedRoleUser", user))
}
