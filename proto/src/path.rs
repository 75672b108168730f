//! The path of a field in the message that is being decoded. Its text is built only for an error.

use crate::DecodeError;

#[derive(Clone, Copy)]
pub(crate) enum FieldPath<'a> {
    Message(&'static str),
    /// A field, or the key of a map.
    Field(&'a FieldPath<'a>, &'a str),
    /// A member of a oneof, by its name in Rust.
    Member(&'a FieldPath<'a>, &'static str),
    Index(&'a FieldPath<'a>, usize),
}

/// How errors name a field of a member of a oneof.
#[derive(Clone, Copy)]
pub(crate) enum PathStyle {
    /// `WorkState.backoff.reason`
    Member,
    /// `Check.probe.urls`
    Oneof,
    /// `StartRun.plan`, without the way to that message.
    Message,
}

impl<'a> FieldPath<'a> {
    pub fn field(&'a self, name: &'a str) -> Self {
        Self::Field(self, name)
    }

    /// Another field of the same message.
    pub fn sibling(&'a self, name: &'a str) -> Self {
        Self::Field(self.parent(), name)
    }

    /// The member of this oneof that is set, and the type of its message.
    pub fn member(&'a self, paths: PathStyle, member: &'static str, message: &'static str) -> Self {
        match paths {
            PathStyle::Member => Self::Member(self.parent(), member),
            PathStyle::Oneof => *self,
            PathStyle::Message => Self::Message(message),
        }
    }

    pub fn refuse(self, reason: impl Into<String>) -> DecodeError {
        let mut path = String::new();
        let message = self.write(&mut path);
        DecodeError::new(message, path.trim_start_matches('.'), reason)
    }

    /// The error of a message at this path that was decoded on its own.
    pub fn wrap_error(self, error: DecodeError) -> DecodeError {
        if error.path.is_empty() { self.refuse(error.reason) } else { self.field(&error.path).refuse(error.reason) }
    }

    fn parent(&'a self) -> &'a Self {
        match self {
            Self::Message(_) => self,
            Self::Field(parent, _) | Self::Member(parent, _) | Self::Index(parent, _) => parent,
        }
    }

    /// Appends the path and returns the message at which it begins.
    fn write(self, path: &mut String) -> &'static str {
        let (parent, step) = match self {
            Self::Message(message) => return message,
            Self::Field(parent, name) => (parent, format!(".{name}")),
            Self::Member(parent, name) => (parent, format!(".{}", snake_case(name))),
            Self::Index(parent, index) => (parent, format!("[{index}]")),
        };
        let message = parent.write(path);
        path.push_str(&step);
        message
    }
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
