//! Resolves the variables that stand for other variables: Bitnami's `…_FILE` forms and aliases, and the sources of JVM options.

use std::path::Path;

use super::docker_variables::non_blank;
use super::{Environment, docker_bitnami};
use crate::config::{Props, system_properties};
use crate::env::Disk;
use crate::types::CollectBTree;

/// Variables that have a `…_FILE` form, in addition to [`docker_bitnami::SCRIPT_VARIABLES`].
const FILE_VARIABLES: [&str; 9] = [
    "JAVA_TOOL_OPTIONS",
    "KAFKA_CFG_SASL_ENABLED_MECHANISMS",
    "KAFKA_CLUSTER_ID",
    "KAFKA_HEAP_OPTS",
    "KAFKA_KRAFT_CLUSTER_ID",
    "KAFKA_OPTS",
    "KAFKA_TLS_CLIENT_AUTH",
    "KAFKA_TLS_TRUSTSTORE_FILE",
    "KAFKA_TLS_TYPE",
];
/// Bitnami's older names, each with the variable that it overrides.
const ALIASES: [(&str, &str); 6] = [
    ("KAFKA_BROKER_PASSWORD", "KAFKA_CLIENT_PASSWORDS"),
    ("KAFKA_BROKER_USER", "KAFKA_CLIENT_USERS"),
    ("KAFKA_CLIENT_LISTENER", "KAFKA_CLIENT_LISTENER_NAME"),
    ("KAFKA_LOGS_DIRS", "KAFKA_CFG_LOG_DIRS"),
    ("KAFKA_MAX_MESSAGE_BYTES", "KAFKA_CFG_MESSAGE_MAX_BYTES"),
    ("KAFKA_SEGMENT_BYTES", "KAFKA_CFG_LOG_SEGMENT_BYTES"),
];
/// Variables whose `-D` options reach Kafka's JVM. Later ones override earlier ones.
const JVM_OPTIONS: [&str; 8] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
    "_JAVA_OPTIONS",
];

/// Returns the environment with every value under its main name, and with all system properties in `KAFKA_OPTS`.
pub(super) fn resolve(disk: &dyn Disk, given: &Environment, warnings: &mut Vec<String>) -> Environment {
    let mut environment = given.clone();
    for name in FILE_VARIABLES.into_iter().chain(docker_bitnami::SCRIPT_VARIABLES) {
        let variable = format!("{name}_FILE");
        if FILE_VARIABLES.contains(&name) {
            // It would be taken for a property.
            environment.remove(&variable);
        }
        let Some(path) = non_blank(given, &variable) else { continue };
        match docker_bitnami::read_text(disk, Path::new(path), &variable) {
            Ok(content) => {
                environment.insert(name.to_owned(), content);
            }
            Err(error) => warnings.push(format!("{error}. The variable has no effect.")),
        }
    }
    if docker_bitnami::is_used(&environment) {
        for (alias, name) in ALIASES {
            if let Some(value) = environment.remove(alias) {
                environment.insert(name.to_owned(), value);
            }
        }
    }
    let mut system: Props = JVM_OPTIONS
        .into_iter()
        .filter_map(|name| non_blank(&environment, name))
        .flat_map(system_properties::parse)
        .collect_btree();
    if let Some(path) = docker_bitnami::jaas_file(disk) {
        system.insert("java.security.auth.login.config".to_owned(), path.display().to_string());
    }
    let options: Vec<String> =
        system.iter().map(|(name, value)| format!("-D{name}='{}'", value.replace('\'', "'\"'\"'"))).collect();
    environment.insert("KAFKA_OPTS".to_owned(), options.join(" "));
    environment
}

/// The names in `given` of the variables in `resolved`, which is a part of the result of [`resolve`].
pub(super) fn given_names(given: &Environment, resolved: &Environment) -> Vec<String> {
    let is_source = |name: &str| {
        resolved.contains_key(name)
            || name.strip_suffix("_FILE").is_some_and(|main| resolved.contains_key(main))
            || ALIASES.into_iter().any(|(alias, main)| alias == name && resolved.contains_key(main))
    };
    given.keys().filter(|name| is_source(name.as_str())).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::test_props::props;
    use crate::env::Env;
    use crate::env::disk::replace_file;

    #[test]
    fn files_and_aliases_override_their_variables() {
        let (disk, dir) = (Env::os().disk, tempfile::tempdir().expect("a directory"));
        let path = dir.path().join("value").display().to_string();
        replace_file(&*disk, Path::new(&path), b"from-file\n").expect("written");
        let missing = format!("{path}-missing");
        let given = props(&[
            ("KAFKA_INITIAL_CONTROLLERS", "direct"),
            ("KAFKA_INITIAL_CONTROLLERS_FILE", path.as_str()),
            ("KAFKA_CLUSTER_ID", "direct"),
            ("KAFKA_CLUSTER_ID_FILE", missing.as_str()),
            ("KAFKA_BROKER_USER", "alice"),
        ]);
        let mut warnings = Vec::new();
        let resolved = resolve(&*disk, &given, &mut warnings);
        assert_eq!(resolved["KAFKA_INITIAL_CONTROLLERS"], "from-file");
        assert_eq!(resolved["KAFKA_CLUSTER_ID"], "direct");
        assert_eq!(resolved["KAFKA_CLIENT_USERS"], "alice");
        assert!(warnings.len() == 1 && warnings[0].contains("KAFKA_CLUSTER_ID_FILE"), "{warnings:?}");
    }

    #[test]
    fn system_properties_come_from_every_jvm_variable() {
        let given =
            props(&[("JAVA_TOOL_OPTIONS", "-Da=0 -Db=\"it's b\""), ("KAFKA_OPTS", "\"-Da=1 -Dc=2\"")]);
        let resolved = resolve(&*Env::os().disk, &given, &mut Vec::new());
        let expected = props(&[("a", "1"), ("b", "it's b"), ("c", "2")]);
        assert_eq!(system_properties::parse(&resolved["KAFKA_OPTS"]), expected);
    }
}
