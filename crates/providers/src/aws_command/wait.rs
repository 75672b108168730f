//! `aws SERVICE wait …`: the operation is polled until its answer is the one that AWS's model names.

use std::time::Duration;

use serde_json::Value;

use super::query::search;
use super::{Failed, send};
use crate::aws::plain::Plain;
use crate::aws::plain::table::Service;

#[derive(Debug, PartialEq)]
pub(super) struct Waiter {
    name: &'static str,
    pub operation: &'static str,
    pause: Duration,
    attempts_max: u32,
    acceptors: Vec<Acceptor>,
}

#[derive(Debug, PartialEq)]
struct Acceptor {
    state: State,
    matcher: &'static str,
    expected: Value,
    /// JMESPath.
    argument: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Success,
    Failure,
    Retry,
}

/// The result of one poll.
struct Seen {
    /// Null after an error.
    answer: Value,
    error: Option<String>,
    status: u16,
}

impl Waiter {
    pub(super) fn find(service: &Service, name: &str) -> Option<Self> {
        let (name, row) = service.row('!', name)?;
        let mut parts = row.split('\t');
        let mut head = parts.next()?.split(' ');
        let operation = head.next()?;
        let mut number = || head.next()?.parse::<u32>().ok();
        let (seconds, attempts_max) = (number()?, number()?);
        let acceptors = parts.map(Acceptor::read).collect::<Option<_>>()?;
        Some(Self { name, operation, pause: Duration::from_secs(seconds.into()), attempts_max, acceptors })
    }

    pub(super) async fn wait(&self, plain: &Plain, input: &Value) -> Result<(), Failed> {
        let failed = |reason: String| Failed::Other(format!("Waiter {} failed: {reason}", self.name));
        for attempt in 1..=self.attempts_max {
            let seen = match send::attempts(plain, self.operation, input).await {
                // Every operation that has a waiter returns status 200 on success.
                Ok(answer) => Seen { answer: answer.body, error: None, status: 200 },
                Err(error) => {
                    let status = error.raw_response().map_or(0, |response| response.status().as_u16());
                    let code = send::code(&error).ok_or_else(|| failed(crate::trouble::chain(&error)))?;
                    Seen { answer: Value::Null, error: Some(code), status }
                }
            };
            match (self.judge(&seen), seen.error) {
                (Some(State::Success), _) => return Ok(()),
                (Some(State::Failure), _) => return Err(failed("a terminal failure state was reached".to_owned())),
                (None, Some(code)) => return Err(failed(format!("An error occurred ({code})"))),
                (Some(State::Retry), _) | (None, None) => {}
            }
            if attempt < self.attempts_max {
                tokio::time::sleep(self.pause).await;
            }
        }
        Err(failed("Max attempts exceeded".to_owned()))
    }

    fn judge(&self, seen: &Seen) -> Option<State> {
        self.acceptors.iter().find(|acceptor| acceptor.matches(seen)).map(|acceptor| acceptor.state)
    }
}

impl Acceptor {
    /// `STATE MATCHER EXPECTED ARGUMENT`, the third as JSON.
    fn read(text: &'static str) -> Option<Self> {
        let (state, rest) = text.split_once(' ')?;
        let (matcher, rest) = rest.split_once(' ')?;
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<Value>();
        let expected = values.next()?.ok()?;
        let argument = rest.get(values.byte_offset()..)?.trim();
        let state = match state {
            "success" => State::Success,
            "failure" => State::Failure,
            "retry" => State::Retry,
            _ => return None,
        };
        Some(Self { state, matcher, expected, argument })
    }

    fn matches(&self, seen: &Seen) -> bool {
        let found =
            || if seen.error.is_none() { search(self.argument, &seen.answer).unwrap_or_default() } else { Value::Null };
        let items = || found().as_array().cloned().unwrap_or_default();
        match self.matcher {
            "path" => seen.error.is_none() && found() == self.expected,
            "pathAll" => !items().is_empty() && items().iter().all(|item| *item == self.expected),
            "pathAny" => items().contains(&self.expected),
            "status" => self.expected == seen.status,
            "error" => {
                if let Value::Bool(wanted) = &self.expected {
                    seen.error.is_some() == *wanted
                } else {
                    seen.error.as_deref() == self.expected.as_str()
                }
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn judged(service: &str, waiter: &str, answer: Value, error: Option<&str>) -> Option<State> {
        let service = Service::find(service).expect("it is in the table");
        let waiter = Waiter::find(&service, waiter).expect("it is in the table");
        waiter.judge(&Seen { answer, error: error.map(str::to_owned), status: if error.is_some() { 404 } else { 200 } })
    }

    #[test]
    fn an_instance_is_waited_for_until_all_are_available() {
        let one = |status: &str| json!({ "DBInstances": [{ "DBInstanceStatus": status }] });
        for (status, expected) in
            [("available", Some(State::Success)), ("failed", Some(State::Failure)), ("modifying", None)]
        {
            assert_eq!(judged("rds", "db-instance-available", one(status), None), expected, "{status}");
        }
        let none = json!({ "DBInstances": [] });
        assert_eq!(judged("rds", "db-instance-available", none, None), None, "none is not all");
    }

    #[test]
    fn a_service_is_stable_with_one_deployment_that_runs() {
        let service =
            |running: u32| json!({ "services": [{ "deployments": [{}], "runningCount": running, "desiredCount": 2 }] });
        assert_eq!(judged("ecs", "services-stable", service(2), None), Some(State::Success));
        assert_eq!(judged("ecs", "services-stable", service(1), None), None);
    }

    #[test]
    fn what_is_gone_can_be_waited_for() {
        let gone = judged("dynamodb", "table-not-exists", Value::Null, Some("ResourceNotFoundException"));
        assert_eq!(gone, Some(State::Success));
        assert_eq!(judged("dynamodb", "table-not-exists", json!({ "Table": {} }), None), None);
    }

    #[test]
    fn every_waiter_of_the_table_is_understood() {
        for name in ["rds", "ecs", "eks", "lambda", "s3api", "elbv2", "cloudformation", "ec2", "autoscaling"] {
            let service = Service::find(name).unwrap_or_else(|| panic!("{name} is in the table"));
            for waiter in service.names('!') {
                assert!(Waiter::find(&service, waiter).is_some(), "{name} {waiter}");
            }
        }
    }
}
