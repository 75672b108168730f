//! An error as the operator gets it: what is wrong, what to do, and the exit code. Made from typed causes.

use std::fmt;

use tonic::{Code, Status};

use crate::exit::Exit;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub exit: Exit,
    pub message: String,
    /// More lines that belong to the message.
    pub details: Vec<String>,
    pub hint: Option<String>,
}

pub type CommandResult = Result<Exit, Failure>;

impl Failure {
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), details: Vec::new(), hint: None }
    }

    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(Exit::Failed, message)
    }

    pub fn refused(message: impl Into<String>) -> Self {
        Self::new(Exit::Refused, message)
    }

    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    pub fn details(mut self, details: Vec<String>) -> Self {
        self.details = details;
        self
    }

    /// A file that could not be read or written.
    pub fn file(path: &std::path::Path, operation: &str, error: &std::io::Error) -> Self {
        Self::usage(format!("cannot {operation} {}: {error}", path.display()))
    }

    /// The mesh answered with something that this version does not understand.
    pub fn invalid_response(error: impl fmt::Display) -> Self {
        Self::failed(format!("the mesh sent an answer that this meshctl cannot read: {error}"))
            .hint("use a meshctl of the same version as the coordinators (`meshctl --version`)")
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.message)?;
        self.details.iter().try_for_each(|line| write!(f, "\n  {line}"))
    }
}

impl std::error::Error for Failure {}

/// Maps a gRPC status to an exit code.
pub fn exit_code(code: Code) -> Exit {
    match code {
        Code::Ok => Exit::Ok,
        Code::InvalidArgument
        | Code::NotFound
        | Code::FailedPrecondition
        | Code::Aborted
        | Code::AlreadyExists
        | Code::OutOfRange
        | Code::ResourceExhausted => Exit::Refused,
        Code::PermissionDenied | Code::Unauthenticated => Exit::NotAllowed,
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => Exit::Unreachable,
        Code::Unimplemented | Code::Unknown | Code::Internal | Code::DataLoss => Exit::Failed,
    }
}

impl From<mesh_view::action::ActionUnavailable> for Failure {
    fn from(refusal: mesh_view::action::ActionUnavailable) -> Self {
        Self { exit: Exit::Refused, message: refusal.message, details: refusal.details, hint: refusal.hint }
    }
}

impl From<mesh_view::InvalidResponse> for Failure {
    fn from(error: mesh_view::InvalidResponse) -> Self {
        Self::invalid_response(error)
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let exit = exit_code(status.code());
        let message = if status.message().is_empty() { status.code().description() } else { status.message() };
        let failure = Self::new(exit, message);
        // Add no hint if the coordinator's message already names a command.
        if message.contains("`meshctl ") {
            return failure;
        }
        match status.code() {
            Code::PermissionDenied => {
                failure.hint("`--profile` names another certificate, if you have one that may do this")
            }
            Code::Unauthenticated => {
                failure.hint("the mesh did not accept the certificate of your profile: does it belong to this mesh?")
            }
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => failure.hint(
                "this command probably started nothing, and it is safe to repeat it. `meshctl status --stale` \
                 shows a coordinator's local state",
            ),
            Code::Aborted => {
                failure.hint("the state has just changed: check `meshctl status`, then run the command again")
            }
            Code::Unimplemented => failure.hint("the coordinators run a different version than this meshctl"),
            Code::NotFound => failure.hint("`meshctl status` lists services, `meshctl run list` lists runs"),
            Code::Ok
            | Code::InvalidArgument
            | Code::FailedPrecondition
            | Code::AlreadyExists
            | Code::OutOfRange
            | Code::ResourceExhausted
            | Code::Unknown
            | Code::Internal
            | Code::DataLoss => failure,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_status_has_its_documented_exit_code() {
        let table = [
            (Code::InvalidArgument, 3),
            (Code::NotFound, 3),
            (Code::FailedPrecondition, 3),
            (Code::Aborted, 3),
            (Code::ResourceExhausted, 3),
            (Code::PermissionDenied, 4),
            (Code::Unauthenticated, 4),
            (Code::Unavailable, 5),
            (Code::DeadlineExceeded, 5),
            (Code::Internal, 1),
            (Code::Unimplemented, 1),
        ];
        for (code, exit) in table {
            assert_eq!(Failure::from(Status::new(code, "why")).exit.code(), exit, "{code:?}");
        }
    }

    #[test]
    fn common_errors_have_a_hint() {
        for code in [Code::PermissionDenied, Code::Unauthenticated, Code::Unavailable, Code::Aborted, Code::NotFound] {
            assert!(Failure::from(Status::new(code, "why")).hint.is_some(), "{code:?} needs a hint");
        }
    }
}
