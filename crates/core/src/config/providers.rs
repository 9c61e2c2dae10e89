//! Config providers (KIP-297), which replace `${provider:path:key}` with the content of a file or an environment variable.
//!
//! `allowed.paths` (KIP-993) and `allowlist.pattern` (KIP-887) restrict what a provider reads. A dynamic setting comes from a client, so it
//! reaches only what the node's own file explicitly allows (CVE-2024-31141) and offers for that setting. Errors never contain a resolved value.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use regex::RegexBuilder;

use super::alter::Resource;
use super::file::{self, FILE_BYTES_MAX, FileError, Outside};
use super::property::{ConfigError, one_line, split_list};
use super::provider_offer::{self, DynamicSetting, SETTINGS_PARAMETER};
use super::{Props, encoding};
use crate::env::Disk;
use crate::env::disk::read_file;

/// References in one value of the file.
const REFERENCES_MAX: usize = 1000;
/// References in all dynamic settings of one broker, or in those for all brokers. Each costs a file read.
const DYNAMIC_REFERENCES_MAX: usize = 100;
/// The size of a dynamic value after its references are resolved.
const DYNAMIC_VALUE_BYTES_MAX: usize = 1024 * 1024;
const PATTERN_BYTES_MAX: usize = 1024 * 1024;

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Env,
    File,
    Directory,
}

const CLASSES: [(&str, Kind); 3] = [
    ("org.apache.kafka.common.config.provider.EnvVarConfigProvider", Kind::Env),
    ("org.apache.kafka.common.config.provider.FileConfigProvider", Kind::File),
    ("org.apache.kafka.common.config.provider.DirectoryConfigProvider", Kind::Directory),
];

impl Kind {
    /// The parameter that restricts a provider of this kind.
    fn parameter(self) -> &'static str {
        match self {
            Kind::Env => "allowlist.pattern",
            Kind::File | Kind::Directory => "allowed.paths",
        }
    }
}

struct Provider {
    kind: Kind,
    /// Values of [`Kind::parameter`], all of which must allow an access.
    restrictions: Vec<String>,
    /// The value of [`SETTINGS_PARAMETER`].
    offered_to: Option<String>,
}

enum Unresolved {
    Missing,
    /// Also for a path that does not exist, so that the error does not reveal which files there are.
    NotAllowed,
    Unreadable(FileError),
}

/// A `${provider:path:key}` in a value. The path may be left out.
struct Reference<'a> {
    start: usize,
    end: usize,
    provider: &'a str,
    path: &'a str,
    key: &'a str,
}

fn references(value: &str) -> impl Iterator<Item = Reference<'_>> {
    let mut end = 0;
    std::iter::from_fn(move || {
        loop {
            let start = end + value[end..].find("${")?;
            end = start + value[start..].find('}')? + 1;
            if let Some((provider, rest)) = value[start + 2..end - 1].split_once(':') {
                let (path, key) = rest.rsplit_once(':').unwrap_or(("", rest));
                return Some(Reference { start, end, provider, path, key });
            }
        }
    })
}

/// True if `value` has the form of a reference somewhere.
pub(super) fn has_reference(value: &str) -> bool {
    references(value).next().is_some()
}

/// True if `value` is one reference and nothing else.
pub(super) fn is_whole_reference(value: &str) -> bool {
    references(value).next().is_some_and(|it| value[it.start..it.end] == *value.trim())
}

/// Resolves the values of the file. As in Kafka, a reference stays as it is if its provider is unknown or has no value for it.
pub(super) fn resolve_file(props: &mut Props, outside: &Outside<'_>) -> Result<(), FileError> {
    let mut providers = BTreeMap::new();
    for name in provider_names(props) {
        let provider = Provider::declared(props, &name)?;
        providers.insert(name, provider);
    }
    if providers.is_empty() {
        return Ok(());
    }
    for (key, value) in props.iter_mut().filter(|(key, _)| !key.starts_with("config.providers")) {
        if references(value).nth(REFERENCES_MAX).is_some() {
            return Err(invalid(key, &format!("a value may have at most {REFERENCES_MAX} references")).into());
        }
        *value = substitute(value, |reference| {
            let Some(provider) = providers.get(reference.provider) else { return Ok(None) };
            match provider.get(reference, outside) {
                Ok(found) => Ok(Some(found)),
                Err(Unresolved::Unreadable(error)) => Err(error),
                Err(why) => {
                    tracing::warn!("{}", invalid(key, &provider.explain(reference, &why)));
                    Ok(None)
                }
            }
        })?;
    }
    Ok(())
}

/// True if a dynamic value is resolved. Only passwords and the settings of key and trust stores are: the values of other settings show
/// in the broker's behaviour, or in the configuration of topics.
pub(super) fn is_resolved_dynamically(key: &str, value: &str) -> bool {
    let is_store = |name: &str| name.starts_with("ssl.keystore.") || name.starts_with("ssl.truststore.");
    has_reference(value)
        && Resource::Broker.property(key).is_some_and(|p| p.is_sensitive() || is_store(p.name))
}

/// Resolves one layer of dynamic settings. A setting that cannot be resolved is removed, or the text of its reference would serve as a
/// password; its key and the reason are added to `failures`. `declarations` are the dynamic settings that may declare providers.
pub(super) fn resolve_dynamic(
    layer: &Props,
    declarations: &Props,
    file: &Props,
    outside: &Outside<'_>,
    failures: &mut Vec<(String, ConfigError)>,
) -> Props {
    let (mut resolved, mut budget) = (layer.clone(), DYNAMIC_REFERENCES_MAX);
    let mut with_references: Vec<_> =
        layer.iter().filter(|(key, value)| is_resolved_dynamically(key, value)).collect();
    // Whether a password is offered depends on the resolved location of its store.
    with_references.sort_by_key(|(key, _)| key.ends_with("password"));
    for (key, value) in with_references {
        let mut bytes = value.len();
        let setting = DynamicSetting {
            key,
            is_whole_reference: is_whole_reference(value),
            opens_client_store: provider_offer::opens_client_store(key, layer, &resolved, file, outside.disk),
        };
        let value = substitute(value, |reference| {
            let too_many =
                || format!("dynamic settings may have at most {DYNAMIC_REFERENCES_MAX} references");
            budget = budget.checked_sub(1).ok_or_else(too_many)?;
            let provider = Provider::for_dynamic(reference.provider, declarations, file)?;
            setting.check_reference(provider.offered_to.as_deref())?;
            let found = provider.get(reference, outside).map_err(|why| provider.explain(reference, &why))?;
            setting.check_value(&found, provider.offered_to.is_some(), file)?;
            bytes += found.len();
            match bytes <= DYNAMIC_VALUE_BYTES_MAX {
                true => Ok(Some(found)),
                false => Err(format!("the resolved value has more than {DYNAMIC_VALUE_BYTES_MAX} bytes")),
            }
        });
        match value {
            Ok(value) => drop(resolved.insert(key.clone(), value)),
            Err(why) => {
                resolved.remove(key);
                failures.push((key.clone(), invalid(key, &why)));
            }
        }
    }
    resolved
}

/// Replaces each reference for which `get` returns a value. The result is not scanned again.
fn substitute<E>(
    value: &str,
    mut get: impl FnMut(&Reference<'_>) -> Result<Option<String>, E>,
) -> Result<String, E> {
    let (mut out, mut done) = (String::new(), 0);
    for reference in references(value) {
        if let Some(found) = get(&reference)? {
            out.push_str(&value[done..reference.start]);
            out.push_str(&found);
            done = reference.end;
        }
    }
    out.push_str(&value[done..]);
    Ok(out)
}

fn invalid(key: &str, why: &str) -> ConfigError {
    ConfigError::Conflict(format!("Cannot resolve a reference in configuration {}: {why}", one_line(key)))
}

fn provider_names(props: &Props) -> Vec<String> {
    props.get("config.providers").map(|list| split_list(list)).unwrap_or_default()
}

impl Provider {
    fn declared(props: &Props, name: &str) -> Result<Provider, ConfigError> {
        let class_key = format!("config.providers.{name}.class");
        let class = props.get(&class_key).map(|class| class.trim()).unwrap_or_default();
        let Some((_, kind)) = CLASSES.into_iter().find(|(known, _)| *known == class) else {
            let why = format!("must be one of {}", CLASSES.map(|(class, _)| class).join(", "));
            return Err(ConfigError::Value { key: one_line(&class_key), value: one_line(class), why });
        };
        let restriction = props.get(&format!("config.providers.{name}.param.{}", kind.parameter()));
        // An empty list of paths allows all of them, while an empty pattern matches nothing.
        let restriction =
            restriction.map(|text| text.trim()).filter(|text| kind == Kind::Env || !text.is_empty());
        let offered_to = props.get(&format!("config.providers.{name}.param.{SETTINGS_PARAMETER}")).cloned();
        Ok(Provider { kind, restrictions: restriction.map(str::to_owned).into_iter().collect(), offered_to })
    }

    /// The provider `name` for a dynamic setting. A dynamic declaration, which Kafka requires, stands for the file's provider of the same
    /// class and can only restrict it further.
    fn for_dynamic(name: &str, dynamic: &Props, file: &Props) -> Result<Provider, String> {
        let is_declared = provider_names(dynamic).iter().any(|declared| declared == name);
        let dynamic =
            is_declared.then(|| Provider::declared(dynamic, name)).transpose().map_err(|e| e.to_string())?;
        let mut names = provider_names(file);
        names.sort_by_key(|other| other != name);
        let fitting = names.iter().filter_map(|other| {
            let provider = Provider::declared(file, other).ok()?;
            let fits = dynamic.as_ref().map_or(other == name, |dynamic| dynamic.kind == provider.kind);
            (fits && !provider.restrictions.is_empty()).then_some(provider)
        });
        let Some(mut provider) = fitting.into_iter().next() else {
            return Err("a dynamic setting can use only a provider that the broker's own configuration declares with \
                        config.providers.<name>.param.allowed.paths or config.providers.<name>.param.allowlist.pattern"
                .to_owned());
        };
        provider.restrictions.extend(dynamic.into_iter().flat_map(|dynamic| dynamic.restrictions));
        Ok(provider)
    }

    fn get(&self, reference: &Reference<'_>, outside: &Outside<'_>) -> Result<String, Unresolved> {
        let (path, key) = (Path::new(reference.path), reference.key);
        let found = match self.kind {
            Kind::Env if self.allows_variable(key) => outside.environment.get(key).cloned(),
            Kind::Env => return Err(Unresolved::NotAllowed),
            Kind::File => {
                let path = self.allowed_path(outside.disk, path)?;
                file::read(outside.disk, &path).map_err(Unresolved::Unreadable)?.remove(key)
            }
            // Keys are names in the directory, and must not lead out of it.
            Kind::Directory if key.contains('/') => None,
            Kind::Directory => {
                // The file is checked and not the directory, because a link in it may point anywhere.
                let path = self.allowed_path(outside.disk, &path.join(key))?;
                match read_file(outside.disk, &path, FILE_BYTES_MAX) {
                    Ok(content) => Some(encoding::decode(&content)),
                    Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                    Err(source) => return Err(Unresolved::Unreadable(FileError::Io { path, source })),
                }
            }
        };
        found.ok_or(Unresolved::Missing)
    }

    /// A pattern must match the whole name. One that does not compile matches nothing.
    fn allows_variable(&self, name: &str) -> bool {
        let compile = |pattern: &str| RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build();
        self.restrictions.iter().all(|pattern| {
            compile(pattern)
                .and_then(|_| compile(&format!("^(?:{pattern})$")))
                .is_ok_and(|whole| whole.is_match(name))
        })
    }

    /// The path to read, with symbolic links and `..` resolved if there is a restriction.
    fn allowed_path(&self, disk: &dyn Disk, path: &Path) -> Result<PathBuf, Unresolved> {
        if self.restrictions.is_empty() {
            return Ok(path.to_owned());
        }
        let real = disk.canonicalize(path).map_err(|_| Unresolved::NotAllowed)?;
        let contains = |allowed: &String| {
            let allowed = Path::new(allowed);
            allowed.is_absolute() && disk.canonicalize(allowed).is_ok_and(|allowed| real.starts_with(allowed))
        };
        let is_allowed = self.restrictions.iter().all(|list| split_list(list).iter().any(contains));
        if is_allowed { Ok(real) } else { Err(Unresolved::NotAllowed) }
    }

    /// Names the provider but not the rest of the reference, which could be a password that only looks like one.
    fn explain(&self, reference: &Reference<'_>, why: &Unresolved) -> String {
        let why = match (why, self.kind) {
            (Unresolved::Missing, _) => "has no value for the key",
            (Unresolved::NotAllowed, Kind::Env) => {
                "has an allowlist.pattern that is invalid or does not match the variable"
            }
            (Unresolved::NotAllowed, _) => {
                "finds no such file within its allowed.paths, which must be absolute"
            }
            (Unresolved::Unreadable(_), _) => "cannot read the file",
        };
        format!("config provider {} {why}", one_line(reference.provider))
    }
}

#[cfg(test)]
#[path = "providers_test.rs"]
mod tests;
