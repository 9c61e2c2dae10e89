//! DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554). No response contains a salt or a key.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use kafka_protocol::protocol::StrBytes;

use super::{check_response_size, submit};
use crate::api::controller_gate::require_cluster;
use crate::api::errors::code_and_message;
use crate::api::{Api, On, RequestContext};
use crate::controller::ApiError;
use crate::controller::decide::access::excerpt;
use crate::controller::decide::access::scram::{self, ScramAlteration, ScramResults, ScramUpsertion};
use crate::metadata::scram::{SHA_256, SHA_512, ScramCredentials};
use crate::schema::api::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use crate::schema::api::describe_user_scram_credentials_request::UserName;
use crate::schema::api::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use crate::schema::api::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
};
use crate::schema::text;
use crate::security::acl::Operation;
use crate::types::{CollectBTree, ErrorCode};

/// Key 50.
pub(crate) struct DescribeUserScramCredentials;

impl Api for DescribeUserScramCredentials {
    type Request = DescribeUserScramCredentialsRequest;
    type Response = DescribeUserScramCredentialsResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ON: On = On::Both;
    const DESCRIBES: bool = true;

    fn reads_metadata(_: &Self::Request) -> bool {
        true
    }

    async fn handle(cx: &RequestContext, request: Self::Request) -> Self::Response {
        let users = request.users.unwrap_or_default();
        let outcome = describe(cx, &users);
        let (code, message) = code_and_message(outcome.as_ref().err());
        let results = outcome.unwrap_or_else(|_| {
            let failed =
                DescribeUserScramCredentialsResult::default().with_error_code(code).with_error_message(None);
            users.into_iter().map(|user| failed.clone().with_user(user.name)).collect()
        });
        DescribeUserScramCredentialsResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_results(results)
    }
}

/// An empty list describes every user.
fn describe(
    cx: &RequestContext,
    users: &[UserName],
) -> Result<Vec<DescribeUserScramCredentialsResult>, ApiError> {
    require_cluster(cx, Operation::Describe)?;
    let image = cx.broker.image();
    let mut is_duplicate: BTreeMap<&str, bool> = BTreeMap::new();
    if users.is_empty() {
        is_duplicate.extend(image.scram().iter().map(|((user, _), _)| (&**user, false)));
    }
    for user in users {
        is_duplicate.entry(user.name.as_str()).and_modify(|seen| *seen = true).or_insert(false);
    }
    let mut results = Vec::new();
    for (user, is_duplicate) in is_duplicate {
        check_response_size(cx)?;
        let outcome = credentials_of(image.scram(), user, is_duplicate);
        let (code, message) = code_and_message(outcome.as_ref().err());
        let result = DescribeUserScramCredentialsResult::default()
            .with_user(text(user))
            .with_error_code(code)
            .with_error_message(message)
            .with_credential_infos(outcome.unwrap_or_default());
        results.push(cx.said(result));
    }
    Ok(results)
}

fn credentials_of(
    all: &ScramCredentials,
    user: &str,
    is_duplicate: bool,
) -> Result<Vec<CredentialInfo>, ApiError> {
    let error = |code, message: &str| Err(ApiError::new(code, format!("{message}: {}", excerpt(user))));
    if is_duplicate {
        let message = "Cannot describe SCRAM credentials for the same user twice in a single request";
        return error(ErrorCode::DuplicateResource, message);
    }
    let info = |mechanism| {
        let iterations = all.get(user, mechanism)?.iterations;
        Some(CredentialInfo::default().with_mechanism(mechanism).with_iterations(iterations))
    };
    let infos: Vec<CredentialInfo> = [SHA_256, SHA_512].into_iter().filter_map(info).collect();
    if infos.is_empty() {
        return error(
            ErrorCode::ResourceNotFound,
            "Attempt to describe a user credential that does not exist",
        );
    }
    Ok(infos)
}

/// Key 51.
pub(crate) struct AlterUserScramCredentials;

impl Api for AlterUserScramCredentials {
    type Request = AlterUserScramCredentialsRequest;
    type Response = AlterUserScramCredentialsResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: Self::Request) -> Self::Response {
        let result = |user: &str, (code, message): (i16, Option<StrBytes>)| {
            AlterUserScramCredentialsResult::default()
                .with_user(text(user))
                .with_error_code(code)
                .with_error_message(message)
        };
        let results = match alter(cx, &request).await {
            Ok(results) => results
                .iter()
                .map(|(user, outcome)| result(user, code_and_message(outcome.as_ref().err())))
                .collect(),
            Err(error) => {
                let error = code_and_message(Some(&error));
                let deleted = request.deletions.iter().map(|deletion| deletion.name.as_str());
                let upserted = request.upsertions.iter().map(|upsertion| upsertion.name.as_str());
                let users: BTreeSet<&str> = deleted.chain(upserted).collect_btree();
                users.into_iter().map(|user| result(user, error.clone())).collect()
            }
        };
        AlterUserScramCredentialsResponse::default().with_results(results)
    }
}

async fn alter(
    cx: &RequestContext,
    request: &AlterUserScramCredentialsRequest,
) -> Result<ScramResults, ApiError> {
    require_cluster(cx, Operation::Alter)?;
    let mut alterations = Vec::new();
    for deletion in &request.deletions {
        let user = deletion.name.to_string();
        alterations.push(ScramAlteration { user, mechanism: deletion.mechanism, upsertion: None });
    }
    for new in &request.upsertions {
        let upsertion = Some(ScramUpsertion {
            iterations: new.iterations,
            salt: new.salt.clone(),
            salted_password: new.salted_password.clone(),
        });
        alterations.push(ScramAlteration { user: new.name.to_string(), mechanism: new.mechanism, upsertion });
    }
    let results = submit(cx, move |facts| scram::alter(facts, &alterations)).await?;
    cx.audit_changes(results.iter().filter(|(_, outcome)| outcome.is_ok()).map(|(user, _)| user));
    Ok(results)
}
