//! The keys of a Protobuf schema, and the order in which a request tries them.

use std::cell::OnceCell;

use super::encoded::decode_file;
use super::key::{self, Form, Loss, Rules};
use super::print::INDEX_NOTE;
use super::{ProtobufSchema, options, repair, source};
use crate::schema_format::{KeyLevel, Normalization, Origin, Schema, Search, SearchKey};

/// How a request's key is computed.
#[derive(Clone, Copy)]
enum Recipe {
    StoredText,
    EarlierText,
    Key(Rules),
}

fn exact(form: Form) -> Rules {
    Rules { form, is_folded: false, loss: Loss::None }
}

pub(super) fn stored_key(schema: &ProtobufSchema, level: KeyLevel) -> Option<String> {
    let form = match level {
        KeyLevel::Text => return None,
        KeyLevel::Spelling => written_form(schema),
        KeyLevel::Meaning => Form::Meaning,
        KeyLevel::Normalized => Form::Normalized,
        KeyLevel::Unmarked => {
            let unmarked = schema.canonical.strip_suffix(INDEX_NOTE)?;
            (schema.text.as_deref() == Some(unmarked)).then_some(Form::Normalized)?
        }
    };
    compute(schema, exact(form), &OnceCell::new())
}

pub(super) fn request_keys(schema: &ProtobufSchema, search: Search) -> impl Iterator<Item = SearchKey> {
    let (typed, stored_text) = (OnceCell::new(), OnceCell::new());
    plan(schema, search).into_iter().filter_map(move |(level, recipe, origin)| {
        let text = || stored_text.get_or_init(|| schema.stored_text(search.normalization));
        let key = match recipe {
            Recipe::StoredText => text().clone(),
            Recipe::EarlierText => text().strip_suffix(INDEX_NOTE)?.to_owned(),
            Recipe::Key(rules) => compute(schema, rules, &typed)?,
        };
        Some(SearchKey { level, key, origin })
    })
}

fn written_form(schema: &ProtobufSchema) -> Form {
    if schema.text.is_some() { Form::Text } else { Form::Descriptor }
}

fn plan(schema: &ProtobufSchema, search: Search) -> Vec<(KeyLevel, Recipe, Option<Origin>)> {
    let (own, foreign) = (Some(Origin::Own), Some(Origin::Foreign));
    // A registration that matched one of our versions with a loss would never store a change of what is lost.
    let lossy = foreign.filter(|_| !search.is_lookup);
    let (is_descriptor, is_normalized) = (schema.text.is_none(), search.normalization != Normalization::Off);
    let confluent = Loss::Confluent { is_descriptor, is_normalized };
    let normalized =
        Rules { is_folded: schema.is_folded_by(search.normalization), ..exact(Form::Normalized) };
    let folded = Rules { is_folded: true, ..normalized };

    let mut plan =
        vec![(KeyLevel::Text, Recipe::StoredText, own), (KeyLevel::Text, Recipe::EarlierText, own)];
    let mut add = |level, rules, origin| plan.push((level, Recipe::Key(rules), origin));
    if is_normalized {
        // Of several versions with this meaning, Confluent finds the one that is stored in normal form.
        add(KeyLevel::Spelling, normalized, None);
    } else {
        let written = exact(written_form(schema));
        add(KeyLevel::Spelling, written, None);
        add(KeyLevel::Spelling, Rules { loss: confluent, ..written }, foreign);
        add(KeyLevel::Meaning, exact(Form::Meaning), None);
        if search.is_lookup {
            add(KeyLevel::Spelling, Rules { loss: confluent, ..written }, own);
        }
    }
    if is_normalized || is_descriptor {
        add(KeyLevel::Normalized, normalized, None);
        add(KeyLevel::Normalized, Rules { loss: confluent, ..normalized }, lossy);
    }
    if is_descriptor {
        let loss = Loss::Karapace { keeps_encoding: !search.is_lookup };
        add(KeyLevel::Normalized, Rules { loss, ..normalized }, foreign);
        // These are the releases up to 6.2.0, the last patches of 6.2, and 7.0.0.
        for (extends_ranges, keeps_deprecated) in [(true, false), (false, false), (true, true)] {
            let loss = Loss::EarlyConfluent { extends_ranges, keeps_deprecated };
            add(KeyLevel::Normalized, Rules { loss, ..normalized }, foreign);
        }
    }
    if schema.has_counted_entries && !normalized.is_folded {
        // These find texts with other indexes, which the client's earlier registry also returned.
        if is_normalized {
            add(KeyLevel::Normalized, folded, lossy);
            add(KeyLevel::Normalized, Rules { loss: confluent, ..folded }, lossy);
        } else if search.is_lookup {
            add(KeyLevel::Unmarked, folded, own);
        }
    }
    plan
}

/// `typed` caches the encoded file with normalized options.
fn compute(schema: &ProtobufSchema, rules: Rules, typed: &OnceCell<Option<Vec<u8>>>) -> Option<String> {
    match rules.form {
        Form::Text => {
            let text = schema.text.as_deref()?;
            let misread = (rules.loss != Loss::None).then(|| repair::as_confluent_reads(text)).flatten();
            if rules.loss != Loss::None && misread.is_none() && !schema.has_weak_imports {
                return None;
            }
            let file = match misread {
                Some(text) => source::parse_leniently(&text).ok()?.0,
                None => decode_file(&schema.unqualified).ok()?,
            };
            Some(key::key(&file, rules))
        }
        Form::Descriptor => Some(key::key(&schema.file(), rules)),
        Form::Meaning | Form::Normalized => {
            let typed = typed.get_or_init(|| options::normalize(&schema.file, &schema.linked).ok());
            Some(key::key(&decode_file(typed.as_ref().unwrap_or(&schema.file)).ok()?, rules))
        }
    }
}
