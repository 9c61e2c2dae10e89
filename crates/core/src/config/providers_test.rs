#![allow(clippy::unwrap_used)]

use super::*;
use crate::config::Layers;
use crate::config::test_props::{one_node, props};
use crate::env::Env;
use crate::env::disk::replace_file;

const PASSWORD: &str = "listener.name.ssl.ssl.keystore.password";

/// A directory `allowed` with a properties file, a plain file and a link that leads out, beside a directory `allowed-not`.
struct Machine {
    env: Env,
    root: tempfile::TempDir,
    environment: Props,
}

impl Machine {
    fn new() -> Machine {
        let (env, root) = (Env::os(), tempfile::tempdir().unwrap());
        for (dir, secret) in [("allowed", "inside"), ("allowed-not", "marked-outside")] {
            let dir = root.path().join(dir);
            env.disk.create_dir_all(&dir).unwrap();
            replace_file(&*env.disk, &dir.join("props"), format!("key={secret}").as_bytes()).unwrap();
            replace_file(&*env.disk, &dir.join("plain"), secret.as_bytes()).unwrap();
        }
        std::os::unix::fs::symlink(root.path().join("allowed-not/props"), root.path().join("allowed/link"))
            .unwrap();
        Machine { env, root, environment: props(&[("KAFKA_A", "inside"), ("NOT_KAFKA_A", "marked-outside")]) }
    }

    /// Puts the root directory in place of `@`.
    fn expand(&self, text: &str) -> String {
        text.replace('@', &self.root.path().display().to_string())
    }

    /// Declares the providers `env`, `file` and `dir`. `None` leaves them unrestricted.
    fn providers(&self, restrictions: Option<(&str, &str)>) -> Props {
        let mut props = props(&[("config.providers", "env,file,dir")]);
        for (name, (class, kind)) in ["env", "file", "dir"].into_iter().zip(CLASSES) {
            props.insert(format!("config.providers.{name}.class"), class.to_owned());
            if let Some((pattern, paths)) = restrictions {
                let value = if kind == Kind::Env { pattern.to_owned() } else { self.expand(paths) };
                props.insert(format!("config.providers.{name}.param.{}", kind.parameter()), value);
            }
        }
        props
    }

    fn layers(&self, file: Props, mut dynamic: Props, value: &str) -> Layers {
        dynamic.insert(PASSWORD.to_owned(), self.expand(value));
        let layers = Layers::new(one_node(&[]).into_iter().chain(file).collect());
        layers.with_environment(&self.environment).with_broker(dynamic)
    }

    fn resolve_dynamic(&self, file: Props, dynamic: Props, value: &str) -> Result<String, String> {
        let (resolved, failures) =
            self.layers(file, dynamic, value).with_resolved_references(&*self.env.disk);
        assert_eq!(resolved.lookup(PASSWORD).is_some(), failures.is_empty());
        resolved.lookup(PASSWORD).map(|(value, _)| value.to_owned()).ok_or_else(|| failures[0].1.to_string())
    }
}

const RESTRICTED: Option<(&str, &str)> = Some(("KAFKA_.*|OTHER", "/no/such/directory, @/allowed"));
const ALLOWED: [&str; 4] = [
    "${env:KAFKA_A}",
    "${file:@/allowed/props:key}",
    "${dir:@/allowed:plain}",
    "${dir:@/allowed-not/../allowed:plain}",
];
const FORBIDDEN: [&str; 7] = [
    "${env:NOT_KAFKA_A}",
    "${file:@/allowed-not/props:key}",
    "${file:@/allowed/../allowed-not/props:key}",
    "${file:@/allowed/link:key}",
    "${dir:@/allowed:link}",
    "${dir:@/allowed-not:plain}",
    "${dir:@/allowed:../allowed-not/plain}",
];

#[test]
fn the_file_resolves_only_what_its_providers_allow() {
    let machine = Machine::new();
    let resolved = |restrictions, value: &str| {
        let mut file = machine.providers(restrictions);
        file.insert("a".to_owned(), machine.expand(value));
        file::resolve(&mut file, &Outside { disk: &*machine.env.disk, environment: &machine.environment })
            .unwrap();
        file["a"].clone()
    };
    for value in ALLOWED {
        assert_eq!(resolved(RESTRICTED, value), "inside");
        assert_eq!(resolved(Some(("x)|(.*", "allowed")), value), machine.expand(value));
    }
    for value in FORBIDDEN {
        assert_eq!(resolved(RESTRICTED, value), machine.expand(value));
    }
    assert_eq!(resolved(None, FORBIDDEN[1]), "marked-outside");
}

/// CVE-2024-31141: a client cannot have the broker read a file or variable that its operator has not allowed.
#[test]
fn dynamic_settings_resolve_only_what_the_file_explicitly_allows() {
    let machine = Machine::new();
    let (restricted, wide) = (|| machine.providers(RESTRICTED), || machine.providers(Some((".*", "/"))));
    for value in ALLOWED {
        assert_eq!(machine.resolve_dynamic(restricted(), Props::new(), value).unwrap(), "inside");
        assert_eq!(machine.resolve_dynamic(restricted(), machine.providers(None), value).unwrap(), "inside");
        for file in [Props::new(), machine.providers(None)] {
            assert!(
                machine
                    .resolve_dynamic(file, wide(), value)
                    .unwrap_err()
                    .contains("broker's own configuration")
            );
        }
    }
    for value in FORBIDDEN {
        for (file, dynamic) in [(restricted(), Props::new()), (restricted(), wide()), (wide(), restricted())]
        {
            let error = machine.resolve_dynamic(file, dynamic, value).unwrap_err();
            assert!(error.contains(PASSWORD) && !error.contains("marked"), "{error}");
        }
    }
    let error = |value: &str| machine.resolve_dynamic(restricted(), Props::new(), value).unwrap_err();
    assert_eq!(
        error(FORBIDDEN[1]),
        error("${file:@/missing:key}"),
        "an error does not reveal which files exist"
    );
    assert!(error(&ALLOWED[0].repeat(101)).contains("at most 100 references"));
}

/// CVE-2024-31141.
#[test]
fn settings_whose_values_are_visible_are_not_resolved() {
    let machine = Machine::new();
    let dynamic =
        props(&[("metric.reporters", ALLOWED[0]), ("listener.name.ssl.ssl.keystore.location", ALLOWED[0])]);
    let layers = machine.layers(machine.providers(RESTRICTED), dynamic, ALLOWED[0]);
    let (resolved, _) = layers.with_resolved_references(&*machine.env.disk);
    assert_eq!(resolved.lookup("metric.reporters").unwrap().0, ALLOWED[0]);
    assert_eq!(resolved.lookup("listener.name.ssl.ssl.keystore.location").unwrap().0, "inside");
    assert!(!format!("{resolved:?} {:?}", layers.broker_entries()).contains("inside"));
}

/// Resolves `value` in the setting `name` of a listener, beside `more` dynamic settings.
fn offer(file: &[(&str, &str)], name: &str, value: &str, more: &[(&str, &str)]) -> Result<Layers, String> {
    let machine = Machine::new();
    let environment = props(&[
        ("KAFKA_PASSWORD", "marked \"pass\""),
        ("KAFKA_CHAIN", "-----BEGIN CERTIFICATE-----marked-----END CERTIFICATE-----"),
        ("KAFKA_KEY", "-----BEGIN PRIVATE KEY-----marked-----END PRIVATE KEY-----"),
    ]);
    let mut dynamic = props(more);
    dynamic.insert(format!("listener.name.ssl.{name}"), value.to_owned());
    let file = one_node(file).into_iter().chain(machine.providers(RESTRICTED)).collect();
    let layers = Layers::new(file).with_environment(&environment).with_broker(dynamic);
    let (resolved, failures) = layers.with_resolved_references(&*machine.env.disk);
    let error = failures.first().map(|(_, error)| error.to_string());
    assert!(error.as_ref().is_none_or(|it| !it.contains("marked")), "{error:?}");
    error.map_or(Ok(resolved), Err)
}

#[test]
fn a_public_setting_takes_only_a_whole_value_of_its_own_form() {
    for (name, fitting, other) in [
        ("ssl.keystore.certificate.chain", "${env:KAFKA_CHAIN}", "${env:KAFKA_KEY}"),
        ("ssl.truststore.certificates", "${env:KAFKA_CHAIN}", "${env:KAFKA_PASSWORD}"),
        ("ssl.keystore.key", "${env:KAFKA_KEY}", "${env:KAFKA_PASSWORD}"),
    ] {
        assert!(offer(&[], name, &format!(" {fitting}\n"), &[]).is_ok());
        assert!(offer(&[], name, other, &[]).unwrap_err().contains("form"));
        for framed in [format!("a{fitting}"), format!("{fitting}a"), fitting.repeat(2)] {
            assert!(offer(&[], name, &framed, &[]).unwrap_err().contains("whole value"));
        }
    }
}

#[test]
fn a_secret_resolves_only_in_the_settings_that_it_is_offered_for() {
    let (reference, list) = ("${env:KAFKA_PASSWORD}", "config.providers.env.param.dynamic.settings");
    let jaas = ("listener.name.a.plain.sasl.jaas.config", r#"Module required user_admin="marked \"pass\"";"#);
    let store = ("ssl.keystore.password", "marked \"pass\"");
    let own_key = [("listener.name.ssl.ssl.keystore.key", "encrypted with a guess")];
    let resolves =
        |file: &[(&str, &str)], name: &str, more: &[(&str, &str)]| offer(file, name, reference, more).is_ok();
    assert!(resolves(&[], "ssl.key.password", &[]) && !resolves(&[], "ssl.key.password", &own_key));
    assert!(!resolves(&[jaas], "ssl.key.password", &[]) && !resolves(&[jaas], "ssl.keystore.location", &[]));
    assert!(
        resolves(&[store], "ssl.key.password", &own_key) && !resolves(&[store], "ssl.keystore.location", &[])
    );
    let listed = [jaas, (list, "ssl.key.password")];
    assert!(
        resolves(&listed, "ssl.key.password", &own_key) && !resolves(&listed, "ssl.keystore.password", &[])
    );
    let declared = [
        ("config.providers", "env"),
        ("config.providers.env.class", CLASSES[0].0),
        (list, "ssl.key.password"),
    ];
    assert!(!resolves(&[(list, "")], "ssl.key.password", &declared), "a client cannot extend the offer");
}

#[test]
fn a_password_that_is_not_offered_opens_no_file_that_a_client_can_write() {
    let machine = Machine::new();
    let resolves = |location: &str, listed: &[(&str, &str)]| {
        let mut file = machine.providers(RESTRICTED);
        file.extend(props(&[("log.dirs", &machine.expand("/no/such/directory,@/allowed-not"))]));
        file.extend(props(listed));
        let dynamic = props(&[("listener.name.ssl.ssl.keystore.location", &machine.expand(location))]);
        machine.resolve_dynamic(file, dynamic, ALLOWED[0]).is_ok()
    };
    let listed = ("config.providers.env.param.dynamic.settings", "ssl.keystore.password");
    assert!(resolves("@/allowed/plain", &[]));
    for location in ["@/allowed-not/plain", "@/allowed/link", "@/missing", "/dev/fd/1"] {
        assert!(!resolves(location, &[]), "{location}");
        assert!(resolves(location, &[listed]));
    }
}
