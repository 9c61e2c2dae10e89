//! The JSON files of Kafka's reassignment and election tools.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;

use crate::admin::AdminError;
use crate::config::encoding;
use crate::env::Env;
use crate::env::disk::read_file;
use crate::types::{NodeId, TopicPartition};

const FILE_BYTES_MAX: u64 = 64 << 20;

/// Where the replicas of a partition are to be.
pub(in crate::cli) struct Assignment {
    pub(in crate::cli) replicas: Vec<NodeId>,
    /// The replicas whose log directory is not `any`.
    pub(in crate::cli) log_dirs: Vec<(NodeId, String)>,
}

pub(in crate::cli) type Assignments = BTreeMap<TopicPartition, Assignment>;

pub(in crate::cli) fn assignments(env: &Env, path: &Path) -> Result<Assignments, AdminError> {
    const ENTRY: &str = r#"{"topic": "orders", "partition": 0, "replicas": [1, 2]}"#;
    let parse = |entry: &Value| {
        let replicas: Option<Vec<NodeId>> = entry["replicas"].as_array()?.iter().map(number).collect();
        Some((topic_partition(entry)?, replicas?, entry["log_dirs"].as_array().cloned().unwrap_or_default()))
    };
    let mut assignments = Assignments::new();
    for (partition, replicas, dirs) in entries(env, path, "partitions", ENTRY, &parse)? {
        let mut log_dirs = Vec::new();
        for (index, dir) in dirs.iter().enumerate().filter(|(_, dir)| dir.as_str() != Some("any")) {
            let Some(dir) = dir.as_str().filter(|_| dirs.len() == replicas.len()) else {
                return Err(invalid(
                    path,
                    &format!("{partition} needs one string in log_dirs for each replica"),
                ));
            };
            log_dirs.push((replicas[index], dir.to_owned()));
        }
        if assignments.insert(partition.clone(), Assignment { replicas, log_dirs }).is_some() {
            return Err(invalid(path, &format!("{partition} is listed twice")));
        }
    }
    Ok(assignments)
}

pub(in crate::cli) fn partitions(env: &Env, path: &Path) -> Result<BTreeSet<TopicPartition>, AdminError> {
    entries(env, path, "partitions", r#"{"topic": "orders", "partition": 0}"#, &topic_partition)
        .map(BTreeSet::from_iter)
}

pub(in crate::cli) fn topics(env: &Env, path: &Path) -> Result<BTreeSet<String>, AdminError> {
    let parse = |entry: &Value| entry["topic"].as_str().map(str::to_owned);
    entries(env, path, "topics", r#"{"topic": "orders"}"#, &parse).map(BTreeSet::from_iter)
}

fn number(value: &Value) -> Option<i32> {
    i32::try_from(value.as_i64()?).ok()
}

fn topic_partition(entry: &Value) -> Option<TopicPartition> {
    Some(TopicPartition::new(entry["topic"].as_str()?, number(&entry["partition"])?))
}

pub(in crate::cli) fn invalid(path: &Path, why: &str) -> AdminError {
    AdminError::Usage(format!("{}: {why}", path.display()))
}

/// The entries of the array `key`. An error shows `example` as a valid entry.
fn entries<T>(
    env: &Env,
    path: &Path,
    key: &str,
    example: &str,
    parse: &dyn Fn(&Value) -> Option<T>,
) -> Result<Vec<T>, AdminError> {
    let json = read_json(env, path).map_err(|why| invalid(path, &why))?;
    let shape = format!("expected {{\"{key}\": [{example}]}}");
    let mut parsed = Vec::new();
    for (index, entry) in json[key].as_array().ok_or_else(|| invalid(path, &shape))?.iter().enumerate() {
        parsed.push(
            parse(entry).ok_or_else(|| invalid(path, &format!("entry {} is invalid: {shape}", index + 1)))?,
        );
    }
    Ok(parsed)
}

fn read_json(env: &Env, path: &Path) -> Result<Value, String> {
    let bytes = read_file(&*env.disk, path, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    serde_json::from_str(&encoding::decode(&bytes)).map_err(|error| format!("invalid JSON: {error}"))
}
