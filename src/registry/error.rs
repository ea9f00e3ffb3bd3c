//! The registry's errors, with Confluent's codes.

use balsa_server::service::ServiceError;
use tonic::Status;

/// Messages quote user input.
const MESSAGE_BYTES_MAX: usize = 4 << 10;

pub(super) type Result<T> = std::result::Result<T, RegistryError>;

/// The first three digits are the HTTP status. A write may have happened only if that is 500.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Code {
    BadRequest = 400,
    UnknownPath = 404,
    WrongMethod = 405,
    RequestTimeout = 408,
    Incompatible = 409,
    TooLarge = 413,
    Unauthenticated = 40101,
    Denied = 40301,
    UnknownSubject = 40401,
    UnknownVersion = 40402,
    UnknownSchema = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoSubjectConfig = 40408,
    NoSubjectMode = 40409,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidCompatibility = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    SchemaTooLarge = 42209,
    Overloaded = 42901,
    Internal = 50001,
    TimedOut = 50002,
    Unavailable = 50004,
}

#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct RegistryError {
    pub code: Code,
    pub message: String,
}

impl Code {
    pub fn because(self, message: impl Into<String>) -> RegistryError {
        let mut message: String = message.into();
        if message.len() > MESSAGE_BYTES_MAX {
            message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
            message.push_str("...");
        }
        RegistryError { code: self, message }
    }
}

impl RegistryError {
    /// For a write. The message of `TimedOut` already says that it may have happened.
    pub(super) fn with_outcome(mut self) -> RegistryError {
        if self.code == Code::Unavailable {
            self.message.push_str("; this attempt changed nothing");
        }
        self
    }

    /// The HTTP status.
    #[must_use]
    pub fn status(&self) -> u16 {
        match self.code as u16 {
            status @ ..1000 => status,
            code => code / 100,
        }
    }
}

impl From<ServiceError> for RegistryError {
    fn from(error: ServiceError) -> RegistryError {
        match error.may_have_happened() {
            true => Code::TimedOut.because(error.to_string()),
            false => Status::from(error).into(),
        }
    }
}

impl From<Status> for RegistryError {
    fn from(status: Status) -> RegistryError {
        let code = match status.code() {
            tonic::Code::Unauthenticated => Code::Unauthenticated,
            tonic::Code::PermissionDenied => Code::Denied,
            tonic::Code::InvalidArgument => Code::NotPermitted,
            tonic::Code::ResourceExhausted => Code::Overloaded,
            tonic::Code::DeadlineExceeded => Code::TimedOut,
            tonic::Code::Unavailable => Code::Unavailable,
            _ => Code::Internal,
        };
        code.because(status.message())
    }
}

impl From<RegistryError> for Status {
    fn from(error: RegistryError) -> Status {
        let code = match error.status() {
            401 => tonic::Code::Unauthenticated,
            403 => tonic::Code::PermissionDenied,
            404 => tonic::Code::NotFound,
            429 => tonic::Code::ResourceExhausted,
            500 if error.code == Code::TimedOut => tonic::Code::DeadlineExceeded,
            500 if error.code == Code::Unavailable => tonic::Code::Unavailable,
            500 => tonic::Code::Internal,
            _ => tonic::Code::InvalidArgument,
        };
        Status::new(code, error.message)
    }
}
