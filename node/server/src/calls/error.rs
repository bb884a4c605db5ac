//! Errors of the call path. Each front end maps them to its own status codes and messages.

use std::borrow::Cow;

use rollcall_router::{Failure, Reason};
use thiserror::Error;

/// A request field that failed validation.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{field}: {problem}")]
pub struct InvalidField {
    /// The field's path in the protobuf message, such as `policy.rules[2].name`.
    pub field: Cow<'static, str>,
    /// A description of the problem and of the allowed values.
    pub problem: Cow<'static, str>,
}

impl InvalidField {
    pub fn new(field: impl Into<Cow<'static, str>>, problem: impl Into<Cow<'static, str>>) -> Self {
        Self { field: field.into(), problem: problem.into() }
    }

    /// Prefixes the field's path with that of its enclosing field, `outer`.
    #[must_use]
    pub fn within(self, outer: &str) -> Self {
        Self { field: format!("{outer}.{}", self.field).into(), ..self }
    }

    /// Returns `PayloadTooLarge` for the payload field and `InvalidArgument` for any other.
    pub fn reason(&self) -> Reason {
        if self.field == PAYLOAD { Reason::PayloadTooLarge } else { Reason::InvalidArgument }
    }
}

/// The name of the payload field, which has a dedicated failure reason.
pub(super) const PAYLOAD: &str = "payload";

impl From<InvalidField> for Failure {
    fn from(invalid: InvalidField) -> Self {
        Self::not_executed(invalid.reason(), invalid.to_string())
    }
}

/// The reason that a call produced no reply.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CallError {
    /// The request failed validation.
    #[error(transparent)]
    Invalid(InvalidField),
    /// The call was refused, or failed during delivery or execution.
    #[error(transparent)]
    Failed(Box<Failure>),
}

impl From<Failure> for CallError {
    fn from(failure: Failure) -> Self {
        Self::Failed(Box::new(failure))
    }
}

impl From<InvalidField> for CallError {
    fn from(invalid: InvalidField) -> Self {
        Self::Invalid(invalid)
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Invalid(invalid) => invalid.into(),
            CallError::Failed(failure) => *failure,
        }
    }
}
