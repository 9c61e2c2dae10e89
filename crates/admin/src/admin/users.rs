//! Lists, sets and deletes SCRAM credentials. Only a salted hash of a password is sent to the broker.

use sha2::{Sha256, Sha512};

use super::items::only;
use super::{AdminClient, AdminError, KafkaError, Target};
use crate::env::Env;
use crate::metadata::scram::{SHA_256, SHA_512};
use crate::schema::api::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use crate::schema::api::describe_user_scram_credentials_request::UserName;
use crate::schema::api::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use crate::schema::text;

pub const DEFAULT_ITERATIONS: i32 = 4096;
const ITERATIONS_MAX: i32 = 16384;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScramMechanism {
    Sha256,
    Sha512,
}

impl ScramMechanism {
    const ALL: [ScramMechanism; 2] = [ScramMechanism::Sha256, ScramMechanism::Sha512];

    pub fn parse(name: &str) -> Result<ScramMechanism, String> {
        Self::ALL
            .into_iter()
            .find(|it| it.name().eq_ignore_ascii_case(name))
            .ok_or_else(|| "use SCRAM-SHA-256 or SCRAM-SHA-512".to_owned())
    }

    pub fn name(self) -> &'static str {
        match self {
            ScramMechanism::Sha256 => "SCRAM-SHA-256",
            ScramMechanism::Sha512 => "SCRAM-SHA-512",
        }
    }

    fn code(self) -> i8 {
        match self {
            ScramMechanism::Sha256 => SHA_256,
            ScramMechanism::Sha512 => SHA_512,
        }
    }
}

pub struct User {
    pub name: String,
    /// The mechanism and the iteration count of each credential.
    pub credentials: Vec<(ScramMechanism, i32)>,
    pub error: Option<KafkaError>,
}

/// The named users, or all users if `names` is empty, ordered by name.
pub async fn list(client: &AdminClient, names: &[String]) -> Result<Vec<User>, AdminError> {
    let users = (!names.is_empty())
        .then(|| names.iter().map(|name| UserName::default().with_name(text(name))).collect());
    let response = client
        .call(Target::Any, 0..=0, &DescribeUserScramCredentialsRequest::default().with_users(users))
        .await?;
    KafkaError::check(response.error_code, response.error_message.as_deref())?;
    let users = response.results.iter().map(|user| {
        let credential = |mechanism: ScramMechanism| {
            Some((
                mechanism,
                user.credential_infos.iter().find(|it| it.mechanism == mechanism.code())?.iterations,
            ))
        };
        User {
            name: user.user.to_string(),
            credentials: ScramMechanism::ALL.into_iter().filter_map(credential).collect(),
            error: KafkaError::check(user.error_code, user.error_message.as_deref()).err(),
        }
    });
    let mut users: Vec<_> = users.collect();
    users.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(users)
}

pub async fn set(
    client: &AdminClient,
    env: &Env,
    name: &str,
    mechanism: ScramMechanism,
    iterations: i32,
    password: &str,
) -> Result<(), AdminError> {
    if !(DEFAULT_ITERATIONS..=ITERATIONS_MAX).contains(&iterations) {
        return Err(AdminError::Usage(format!(
            "Invalid iteration count {iterations}: use {DEFAULT_ITERATIONS} to {ITERATIONS_MAX}"
        )));
    }
    let mut salt = vec![0; 24];
    env.seeds
        .fill_secret(&mut salt)
        .map_err(|error| AdminError::Other(format!("Cannot create a salt: {error}")))?;
    let (password, rounds) = (password.as_bytes(), iterations.unsigned_abs());
    let salted = match mechanism {
        ScramMechanism::Sha256 => pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password, &salt, rounds).to_vec(),
        ScramMechanism::Sha512 => pbkdf2::pbkdf2_hmac_array::<Sha512, 64>(password, &salt, rounds).to_vec(),
    };
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(text(name))
        .with_mechanism(mechanism.code())
        .with_iterations(iterations)
        .with_salt(salt.into())
        .with_salted_password(salted.into());
    alter(client, &AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion])).await
}

pub async fn delete(client: &AdminClient, name: &str, mechanism: ScramMechanism) -> Result<(), AdminError> {
    let deletion = ScramCredentialDeletion::default().with_name(text(name)).with_mechanism(mechanism.code());
    alter(client, &AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion])).await
}

async fn alter(client: &AdminClient, request: &AlterUserScramCredentialsRequest) -> Result<(), AdminError> {
    let result = only(client.call(Target::Any, 0..=0, request).await?.results)?;
    Ok(KafkaError::check(result.error_code, result.error_message.as_deref())?)
}
