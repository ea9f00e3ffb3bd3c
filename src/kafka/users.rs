//! SCRAM credentials, as set by `kafka-configs --entity-type users`. Setting the first one creates the user.

use super::connection::Header;
use super::errors::{self, to_fields, Refusal};
use super::messages::*;
use super::Handlers;
use balsa_access::{AccessChange, Mechanism, Operation, Verifier};
use balsa_state::access::Access;
use std::collections::BTreeMap;

impl Handlers {
    pub(super) async fn describe_credentials(
        &self,
        _: &Header,
        request: DescribeCredentialsRequest,
    ) -> DescribeCredentialsResponse {
        let access = self.access(Operation::Describe).await;
        let results = match (&access, request.users.filter(|users| !users.is_empty())) {
            (Err(_), _) => Vec::new(),
            (Ok(access), Some(users)) => users.iter().map(|user| credentials_of(access, &user.name)).collect(),
            (Ok(access), None) => {
                let all = access.users().keys().map(|name| credentials_of(access, name));
                all.filter(|user| user.error_code == errors::NONE).collect()
            }
        };
        let (error_code, error_message) = to_fields(access.map(drop));
        DescribeCredentialsResponse { error_code, error_message, results, throttle_time_ms: 0 }
    }

    pub(super) async fn alter_credentials(
        &self,
        _: &Header,
        request: AlterCredentialsRequest,
    ) -> AlterCredentialsResponse {
        let mut by_user: BTreeMap<&str, Vec<Result<AccessChange, Refusal>>> = BTreeMap::new();
        for CredentialDeletion { name, mechanism } in &request.deletions {
            let change = to_mechanism(*mechanism).map(|of| AccessChange::RemoveVerifier(name.as_str().into(), of));
            by_user.entry(name).or_default().push(change);
        }
        for upsertion in &request.upsertions {
            by_user.entry(&upsertion.name).or_default().push(self.to_change(upsertion));
        }
        let mut results = Vec::new();
        for (user, changes) in by_user {
            let (error_code, error_message) = to_fields(self.alter_user(user, changes).await);
            results.push(AlteredCredentials { user: user.to_owned(), error_code, error_message });
        }
        AlterCredentialsResponse { results, throttle_time_ms: 0 }
    }

    async fn alter_user(&self, user: &str, changes: Vec<Result<AccessChange, Refusal>>) -> Result<(), Refusal> {
        let is_new = !self.access(Operation::Alter).await?.users().contains_key(user);
        let added = is_new.then(|| Ok(AccessChange::AddUser(user.into())));
        let changes: Result<Vec<AccessChange>, Refusal> = added.into_iter().chain(changes).collect();
        self.change_access(changes?).await
    }

    fn to_change(&self, new: &CredentialUpsertion) -> Result<AccessChange, Refusal> {
        let unacceptable = |why| (errors::UNACCEPTABLE_CREDENTIAL, why);
        if !self.service.access().is_by_tls() {
            return Err(unacceptable("a salted password is enough to log in, so it is accepted only over TLS".into()));
        }
        let (mechanism, iterations) = (to_mechanism(new.mechanism)?, new.iterations.max(0) as u32);
        let verifier = Verifier::from_salted_password(mechanism, &new.salted_password, &new.salt, iterations);
        let change = AccessChange::SetVerifier(new.name.as_str().into(), verifier);
        change.check().map(|()| change).map_err(unacceptable)
    }
}

fn to_mechanism(number: i8) -> Result<Mechanism, Refusal> {
    let unknown = || (errors::UNSUPPORTED_SASL_MECHANISM, format!("unknown SCRAM mechanism {number}"));
    Mechanism::from_number(number as u32).ok_or_else(unknown)
}

fn credentials_of(access: &Access, name: &str) -> UserCredentials {
    let verifiers = access.users().get(name).into_iter().flat_map(|user| user.verifiers.values());
    let credential_infos: Vec<DescribedCredential> = verifiers
        .map(|verifier| DescribedCredential {
            mechanism: verifier.mechanism as i8,
            iterations: verifier.iterations as i32,
        })
        .collect();
    let (error_code, error_message) = match credential_infos.is_empty() {
        true => (errors::RESOURCE_NOT_FOUND, Some("the user does not exist or has no password".to_owned())),
        false => (errors::NONE, None),
    };
    UserCredentials { user: name.to_owned(), error_code, error_message, credential_infos }
}
