//! Property tests: compaction and partly written commands change neither the state nor the meaning of an id.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::batches::atomic_groups;
use super::fixture_test::*;
use super::*;

const SUBJECTS: [&str; 4] = ["s", "s", "t", ":.c:s"];
const SCOPES: [&str; 4] = ["s", "", "t", ":.c:"];
const FIELDS: [&str; 4] = ["a", "b", "c", "d"];

/// The kind of a record or command, and four choices for its arguments.
type Step = (u8, [usize; 4]);

fn steps(max: usize) -> impl Strategy<Value = Vec<Step>> {
    vec((0..16u8, proptest::array::uniform4(0..4usize)), 0..max)
}

fn all_versions(state: &RegistryState) -> Vec<&SchemaVersion> {
    state
        .subjects(":*:", Deleted::Include)
        .flat_map(|it| state.versions(it, Deleted::Include))
        .map(|it| &**it)
        .collect()
}

/// What queries can observe, through every index.
fn view(state: &RegistryState) -> Vec<String> {
    let mut lines = vec![format!("{:?} {}", state.contexts(), state.version_count())];
    for it in all_versions(state) {
        let counts = [
            state.versions_with_id(it.context(), it.id).count(),
            state.versions_with_guid(it.schema.guid).count(),
            state.referrers(it).count(),
        ];
        lines.push(format!("{} {counts:?}", Value::from(it.to_json())));
    }
    lines.extend(SUBJECTS.map(|it| state.versions(it, Deleted::Exclude).count().to_string()));
    lines.extend(SCOPES.map(|it| format!("{:?} {:?}", state.own_config(it), state.own_mode(it))));
    lines
}

fn append_foreign(registry: &mut TestRegistry, (kind, [name, number, schema, encoding]): Step) {
    let version_key = schema_key(SUBJECTS[name], number as i32 + 1, 1);
    let (key, value) = match kind {
        0..=6 => {
            (version_key, with(with_id(FIELDS[schema], schema as i32 + 1), json!({"deleted": kind > 4})))
        }
        7 if encoding == 0 => (subject_key("DELETE_SUBJECT", SUBJECTS[name]), json!({})),
        7 | 8 => (subject_key("DELETE_SUBJECT", SUBJECTS[name]), json!({"version": number + 1})),
        9 => (subject_key("CLEAR_SUBJECT", SCOPES[name]), json!({})),
        10 => (subject_key("CONFIG", SCOPES[name]), json!({"future": number})),
        11 | 12 => (version_key, Value::Null),
        _ => {
            if let Some(earlier) = registry.log.iter().rev().nth(4 * number + schema) {
                registry.append(SchemaRecord::new(earlier.key.clone(), None)).unwrap();
            }
            return;
        }
    };
    registry.foreign(&registry.encoded(&key, encoding), value).unwrap();
}

fn command((kind, [name, number, choice, _]): Step) -> Command {
    let (subject, scope, version) = (SUBJECTS[name].to_owned(), SCOPES[name].to_owned(), number as i32 + 1);
    match kind {
        0..=2 => register(&subject, avro(FIELDS[choice])),
        3 => register(&subject, referrer(SUBJECTS[choice], LATEST)),
        4 | 5 => register(&subject, with(with_id(FIELDS[choice], version), json!({"version": kind - 4}))),
        6 | 7 => Command::DeleteVersion { subject, version, permanent: kind == 7 },
        8..=11 => Command::DeleteSubject { subject, permanent: kind > 9 },
        12 => Command::SetMode { scope, mode: "IMPORT".into(), force: choice == 0 },
        13 => Command::DeleteMode { scope },
        14 => Command::SetConfig {
            alias_setter: None,
            scope,
            update: JsonObject::from_iter([("normalize".into(), (choice < 2).into())]),
        },
        _ => Command::DeleteConfig { scope: subject },
    }
}

proptest! {
    #[test]
    fn compacting_another_registrys_log_keeps_the_state(records in steps(50), mask: u64) {
        let mut registry = TestRegistry::default();
        records.into_iter().for_each(|it| append_foreign(&mut registry, it));
        for mask in [mask, u64::MAX] {
            prop_assert_eq!(view(&registry.compacted(&|offset| (mask >> offset) & 1 == 1, false)), view(&registry.state));
        }
    }

    #[test]
    fn compacting_partly_written_commands_keeps_the_state_and_the_ids(migrated in steps(15), commands in steps(60), mask: u64) {
        let mut registry = TestRegistry::default();
        migrated.into_iter().for_each(|it| append_foreign(&mut registry, it));
        registry.configure("", json!({"compatibility": "NONE"})).unwrap();
        let mut meanings = BTreeMap::new();
        for (index, step) in commands.into_iter().enumerate() {
            let Ok((records, _)) = decide(&registry.state, &command(step), &registry, 0) else { continue };
            let mut groups: Vec<_> = atomic_groups(&records).collect();
            let is_interrupted = step.1[3] == 0;
            if is_interrupted {
                groups.truncate(index % (groups.len() + 1));
            }
            groups.concat().into_iter().for_each(|it| registry.append(it).unwrap());
            // The next command would complete a partial deletion, and so hide the difference.
            if is_interrupted && !groups.is_empty() {
                prop_assert_eq!(view(&registry.compacted(&|_| true, true)), view(&registry.state));
            }
            for it in all_versions(&registry.state) {
                prop_assert_eq!(*meanings.entry((it.context().to_owned(), it.id)).or_insert(it.schema.guid), it.schema.guid);
                prop_assert!(registry.state.resolve_references(&it.subject, &it.schema.references).is_ok());
            }
        }
        for mask in [mask, u64::MAX] {
            let compacted = registry.compacted(&|offset| (mask >> (offset % 64)) & 1 == 1, true);
            prop_assert_eq!(view(&compacted), view(&registry.state));
            prop_assert_eq!(compacted.stored_bytes(), registry.state.stored_bytes());
            prop_assert_eq!([".", ".c"].map(|it| compacted.highest_id(it)), [".", ".c"].map(|it| registry.state.highest_id(it)));
            prop_assert!(meanings.keys().all(|(context, id)| compacted.highest_id(context) >= *id));
        }
    }
}
