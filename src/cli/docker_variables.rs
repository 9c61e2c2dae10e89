//! Translates a container's `KAFKA_…` and `KAFKA_CFG_…` variables into configuration properties.

use super::{CliError, Environment, docker_bitnami, docker_values};
use crate::config::{Props, broker};

/// Variables that configure the JVM or the scripts of other images.
const IGNORED: [&str; 16] = [
    "KAFKA_CLUSTER_ID",
    "KAFKA_CONF_DIR",
    "KAFKA_CONF_FILE",
    "KAFKA_DATA_DIRS",
    "KAFKA_DEBUG",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_HOME",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_KRAFT_CLUSTER_ID",
    "KAFKA_MOUNTED_CONF_DIR",
    "KAFKA_OPTS",
    "KAFKA_PORT",
    "KAFKA_SERVICE_HOST",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_VERSION",
];
/// Prefixes of variables for JMX, Log4j and Confluent's own components, and of those that Kubernetes sets for a service named `kafka`.
const IGNORED_PREFIXES: [&str; 5] =
    ["KAFKA_CONFLUENT_", "KAFKA_JMX_", "KAFKA_LOG4J_", "KAFKA_PORT_", "KAFKA_SERVICE_PORT"];

/// Returns the properties that the environment sets. `KAFKA_X` overrides `KAFKA_CFG_X`.
pub(super) fn properties(environment: &Environment, warnings: &mut Vec<String>) -> Result<Props, CliError> {
    let (mut props, mut overrides) = (Props::new(), Props::new());
    for (name, value) in environment.iter().filter(|(name, _)| !is_ignored(name)) {
        let (layer, key, raw) = if let Some(rest) = name.strip_prefix("KAFKA_CFG_") {
            // Bitnami's image writes the value with sed, which halves the backslashes.
            (&mut props, docker_bitnami::restore_listener_name(key_of(rest)), value.replace(r"\\", r"\"))
        } else if let Some(rest) = name.strip_prefix("KAFKA_") {
            (&mut overrides, key_of(rest), value.clone())
        } else {
            continue;
        };
        let value = docker_values::parse(name, &key, &raw)?;
        if !value.following.is_empty() {
            warnings.push(format!(
                "The value of {name} ends at a line break, and the lines after it are read as separate properties. \
                 To continue a value, end the line with a backslash."
            ));
        }
        // Other lines may be parts of a secret, which the warning about an unknown property would print.
        layer.extend(value.following.into_iter().filter(|(key, text)| key.contains('.') && !text.is_empty()));
        // The images treat an empty list of listeners as unset.
        if !key.ends_with("listeners") || !value.text.trim().is_empty() {
            layer.insert(key, value.text);
        }
    }
    props.extend(overrides);
    let is_controller_only = props.get("process.roles").is_some_and(|roles| roles.trim() == "controller");
    if is_controller_only
        && props.contains_key("advertised.listeners")
        && !docker_bitnami::is_used(environment)
    {
        return Err(CliError::Other(
            "KAFKA_ADVERTISED_LISTENERS is not supported on a controller-only node. Remove the variable"
                .to_owned(),
        ));
    }
    Ok(props)
}

/// Names each variable with a property or a password in which a backslash may be meant literally.
pub(super) fn warn_of_escapes(environment: &Environment) {
    for (name, value) in environment {
        let is_password = docker_bitnami::is_script_variable(name) && name.contains("_PASSWORD");
        if is_password || is_property(name) {
            docker_values::warn_of_escape(name, value);
        }
    }
}

/// Returns the trimmed value of a variable, unless it is unset or blank.
pub(super) fn non_blank<'a>(environment: &'a Environment, name: &str) -> Option<&'a str> {
    environment.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
}

/// True for a variable that sets a property.
pub(super) fn is_property(name: &str) -> bool {
    name.starts_with("KAFKA_") && !is_ignored(name)
}

fn is_ignored(name: &str) -> bool {
    IGNORED.contains(&name)
        || IGNORED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || docker_bitnami::is_script_variable(name)
        // Confluent's REST Proxy has the prefix of the REST API's properties.
        || (name.starts_with("KAFKA_REST_") && broker::property(&key_of(&name["KAFKA_".len()..])).is_none())
}

/// Maps `NODE_ID` to `node.id`. Two underscores stand for an underscore, and three for a hyphen.
fn key_of(name: &str) -> String {
    let with_hyphens = name.to_lowercase().replace("___", "-");
    with_hyphens.split("__").map(|part| part.replace('_', ".")).collect::<Vec<_>>().join("_")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::test_props::props;

    fn properties(environment: &Environment) -> Result<Props, CliError> {
        super::properties(environment, &mut Vec::new())
    }

    #[test]
    fn values_are_unescaped_and_further_lines_are_properties() {
        let environment =
            props(&[("KAFKA_A", r"x\\ty"), ("KAFKA_CFG_B", r"x\\ty"), ("KAFKA_C", "1\nnode.id=2\nsecret")]);
        let mut warnings = Vec::new();
        let expected = props(&[("a", r"x\ty"), ("b", "x\ty"), ("c", "1"), ("node.id", "2")]);
        assert_eq!(super::properties(&environment, &mut warnings).expect("properties"), expected);
        assert!(warnings.len() == 1 && warnings[0].contains("KAFKA_C "), "{warnings:?}");
    }

    #[test]
    fn variable_names_map_to_property_names() {
        for (name, key) in [
            ("NODE_ID", "node.id"),
            ("LISTENER_NAME_TC-0_SSL_KEY__PASSWORD", "listener.name.tc-0.ssl.key_password"),
            ("A___B__C_D", "a-b_c.d"),
            ("A____B", "a-.b"),
            ("PLAIN", "plain"),
        ] {
            assert_eq!(key_of(name), key);
        }
    }

    #[test]
    fn the_short_prefix_wins_in_any_alphabetical_order() {
        let environment = props(&[
            ("KAFKA_BROKER_RACK", "short"),
            ("KAFKA_CFG_BROKER_RACK", "long"),
            ("KAFKA_CFG_NODE_ID", "7"),
            ("KAFKA_CFG_NUM_PARTITIONS", "3"),
            ("KAFKA_NODE_ID", "8"),
        ]);
        let expected = props(&[("broker.rack", "short"), ("node.id", "8"), ("num.partitions", "3")]);
        assert_eq!(properties(&environment).expect("properties"), expected);
    }

    #[test]
    fn only_the_rest_variables_of_confluents_proxy_are_ignored() {
        let environment =
            props(&[("KAFKA_REST_LISTENER", ":8082"), ("KAFKA_REST_LISTENERS", "http://:8082")]);
        assert_eq!(properties(&environment).expect("properties"), props(&[("rest.listener", ":8082")]));
    }

    #[test]
    fn variables_of_scripts_and_the_jvm_are_not_properties() {
        let names =
            ["KAFKA_HEAP_OPTS", "KAFKA_JMX_PORT", "KAFKA_CLIENT_PASSWORDS_FILE", "KAFKA_TLS_TYPE", "PATH"];
        assert_eq!(properties(&props(&names.map(|name| (name, "x")))).expect("properties"), Props::new());
    }

    #[test]
    fn a_controller_only_node_rejects_advertised_listeners() {
        let with = |listeners| {
            properties(&props(&[
                ("KAFKA_PROCESS_ROLES", "controller"),
                ("KAFKA_ADVERTISED_LISTENERS", listeners),
            ]))
        };
        assert!(with("A://a:1").is_err());
        assert_eq!(with("").expect("properties").len(), 1);
        let bitnami =
            [("KAFKA_CFG_PROCESS_ROLES", "controller"), ("KAFKA_CFG_ADVERTISED_LISTENERS", "A://a:1")];
        assert!(properties(&props(&bitnami)).is_ok());
    }
}
