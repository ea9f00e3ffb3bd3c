//! Messages of SASL, of ACLs, and of users' passwords.

use super::messages;
use bytes::Bytes;

messages! {
    SaslHandshakeRequest {
        mechanism: String [..],
    }
    SaslHandshakeResponse {
        error_code: i16 [..],
        mechanisms: Vec<String> [..],
    }
    SaslAuthenticateRequest {
        auth_bytes: Bytes [..],
    }
    SaslAuthenticateResponse {
        error_code: i16 [..],
        error_message: Option<String> [..],
        auth_bytes: Bytes [..],
        session_lifetime_ms: i64 [1..],
    }
    AclFilter {
        resource_type_filter: i8 [..],
        resource_name_filter: Option<String> [..],
        pattern_type_filter: i8 [1..] = 3,
        principal_filter: Option<String> [..],
        host_filter: Option<String> [..],
        operation: i8 [..],
        permission_type: i8 [..],
    }
    DescribeAclsResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
        resources: Vec<AclResource> [..],
    }
    AclResource {
        resource_type: i8 [..],
        resource_name: String [..],
        pattern_type: i8 [1..] = 3,
        acls: Vec<AclEntry> [..],
    }
    AclEntry {
        principal: String [..],
        host: String [..],
        operation: i8 [..],
        permission_type: i8 [..],
    }
    CreateAclsRequest {
        creations: Vec<AclCreation> [..],
    }
    AclCreation {
        resource_type: i8 [..],
        resource_name: String [..],
        resource_pattern_type: i8 [1..] = 3,
        principal: String [..],
        host: String [..],
        operation: i8 [..],
        permission_type: i8 [..],
    }
    CreateAclsResponse {
        throttle_time_ms: i32 [..],
        results: Vec<CreatedAcl> [..],
    }
    CreatedAcl {
        error_code: i16 [..],
        error_message: Option<String> [..],
    }
    DeleteAclsRequest {
        filters: Vec<AclFilter> [..],
    }
    DeleteAclsResponse {
        throttle_time_ms: i32 [..],
        filter_results: Vec<DeletedAcls> [..],
    }
    DeletedAcls {
        error_code: i16 [..],
        error_message: Option<String> [..],
        matching_acls: Vec<MatchingAcl> [..],
    }
    MatchingAcl {
        error_code: i16 [..],
        error_message: Option<String> [..],
        resource_type: i8 [..],
        resource_name: String [..],
        pattern_type: i8 [1..] = 3,
        principal: String [..],
        host: String [..],
        operation: i8 [..],
        permission_type: i8 [..],
    }
    DescribeQuotasRequest {
        components: Vec<QuotaFilter> [..],
        strict: bool [..],
    }
    QuotaFilter {
        entity_type: String [..],
        match_type: i8 [..],
        name: Option<String> [..],
    }
    DescribeQuotasResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
        entries: Option<Vec<Quotas>> [..] = Some(Vec::new()),
    }
    Quotas {
        entity: Vec<QuotaEntity> [..],
        values: Vec<Quota> [..],
    }
    QuotaEntity {
        entity_type: String [..],
        entity_name: Option<String> [..],
    }
    // The value has the bits of a float.
    Quota {
        key: String [..],
        value: i64 [..],
    }

    DescribeCredentialsRequest {
        users: Option<Vec<UserName>> [..],
    }
    UserName {
        name: String [..],
    }
    DescribeCredentialsResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
        results: Vec<UserCredentials> [..],
    }
    UserCredentials {
        user: String [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
        credential_infos: Vec<DescribedCredential> [..],
    }
    DescribedCredential {
        mechanism: i8 [..],
        iterations: i32 [..],
    }
    AlterCredentialsRequest {
        deletions: Vec<CredentialDeletion> [..],
        upsertions: Vec<CredentialUpsertion> [..],
    }
    CredentialDeletion {
        name: String [..],
        mechanism: i8 [..],
    }
    CredentialUpsertion {
        name: String [..],
        mechanism: i8 [..],
        iterations: i32 [..],
        salt: Bytes [..],
        salted_password: Bytes [..],
    }
    AlterCredentialsResponse {
        throttle_time_ms: i32 [..],
        results: Vec<AlteredCredentials> [..],
    }
    AlteredCredentials {
        user: String [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
    }
}
