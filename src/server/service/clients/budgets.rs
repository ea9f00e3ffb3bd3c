//! The budgets of one node.

use crate::service::{Cause, Service, ServiceError, Traffic};
use balsa_budget::{resource, Account, Budget, Exhausted, ResourceUsage};
use balsa_common::limits::SMALL_BYTES_MAX;

macro_rules! budgets {
    ($($field:ident: $resource:ident,)*) => {
        pub struct Budgets {
            $(pub $field: Budget,)*
        }

        impl Default for Budgets {
            fn default() -> Budgets {
                Budgets { $($field: Budget::new(resource::$resource),)* }
            }
        }

        impl Budgets {
            pub(super) fn usage(&self) -> Vec<ResourceUsage> {
                vec![$(self.$field.usage(),)*]
            }
        }
    };
}

budgets! {
    appends: APPENDS,
    waiting_appends: WAITING_APPENDS,
    paused_streams: PAUSED_STREAMS,
    coordination: COORDINATION,
    large_requests: LARGE_REQUESTS,
    large_appends: LARGE_APPENDS,
    reads: READS,
    large_reads: LARGE_READS,
    forwarded_reads: FORWARDED_READS,
    disk_reads: DISK_READS,
    archive_reads: ARCHIVE_READS,
    key_scans: KEY_SCANS,
    key_responses: KEY_RESPONSES,
    watches: WATCHES,
    kafka_requests: KAFKA_REQUESTS,
    group_members: GROUP_MEMBERS,
    read_ahead: READ_AHEAD,
    fetch_sessions: FETCH_SESSIONS,
    workers: WORKERS,
    slow_workers: SLOW_WORKERS,
    password_checks: PASSWORD_CHECKS,
    large_schemas: LARGE_SCHEMAS,
    schema_workers: SCHEMA_WORKERS,
    slow_schema_workers: SLOW_SCHEMA_WORKERS,
    new_queues: NEW_QUEUES,
    http_streams: HTTP_STREAMS,
}

impl Budgets {
    #[must_use]
    pub fn of_response(&self, traffic: Traffic, bytes: usize) -> &Budget {
        match traffic {
            Traffic::Coordination => &self.key_responses,
            Traffic::Records if bytes > SMALL_BYTES_MAX => &self.large_reads,
            Traffic::Records => &self.reads,
        }
    }
}

impl Service {
    #[must_use]
    pub fn budgets(&self) -> &Budgets {
        &self.shared.clients.budgets
    }

    /// That of the caller's connection.
    #[must_use]
    pub fn account(&self) -> &Account {
        &self.caller.account
    }
}

impl From<Exhausted> for Cause {
    fn from(exhausted: Exhausted) -> Cause {
        Cause::Overloaded(exhausted.to_string())
    }
}

impl From<Exhausted> for ServiceError {
    fn from(exhausted: Exhausted) -> ServiceError {
        Cause::from(exhausted).into()
    }
}
