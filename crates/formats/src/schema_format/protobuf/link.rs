//! Resolves a file's imports, from its references and the built-in files only, and then its type names.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorPool, FileDescriptor};

use super::outline::Outliner;
use super::{builtin, check_limit, invalid, literal, source};
use crate::schema_format::limits::REFERENCE_DEPTH_MAX;
use crate::schema_format::{SchemaError, SchemaSource};

/// A schema has no file name, but clients need one in a descriptor.
const FILE_NAME: &str = "default";
/// The last reference of a chain can import built-in files, which import each other.
const IMPORT_DEPTH_MAX: usize = REFERENCE_DEPTH_MAX + 4;

/// Returns the file's outline in a pool with its imports, and an estimate of the pool's memory.
pub(super) fn link(
    file: &FileDescriptorProto,
    source: SchemaSource<'_>,
) -> Result<(FileDescriptor, usize), SchemaError> {
    let mut loader =
        Loader { source, outliner: Outliner::default(), files: Vec::new(), exports: BTreeMap::new() };
    loader.add(FILE_NAME, file.clone(), 0)?;
    Ok((build_pool(loader.files)?, loader.outliner.memory_bytes()))
}

/// Returns the last of the outlines.
pub(super) fn build_pool(files: Vec<FileDescriptorProto>) -> Result<FileDescriptor, SchemaError> {
    let mut pool = DescriptorPool::new();
    pool.add_file_descriptor_protos(files).map_err(|error| match error.file() {
        None | Some(FILE_NAME) => invalid(&error.to_string()),
        Some(name) => in_import(name, invalid(&error.to_string())),
    })?;
    pool.files().last().ok_or_else(|| invalid("the schema is empty"))
}

fn in_import(name: &str, error: SchemaError) -> SchemaError {
    match error {
        SchemaError::Invalid(cause) => invalid(&format!("in the import \"{name}\": {cause}")),
        SchemaError::LimitExceeded(_) => error,
    }
}

struct Loader<'a> {
    source: SchemaSource<'a>,
    outliner: Outliner,
    files: Vec<FileDescriptorProto>,
    /// The indexes of the files that importing a name makes visible. `None` marks a file that is being loaded.
    exports: BTreeMap<String, Option<BTreeSet<usize>>>,
}

impl Loader<'_> {
    /// Replaces public imports by direct ones: prost-reflect misses chains of them, and takes exponential time on diamonds.
    fn add(&mut self, name: &str, mut file: FileDescriptorProto, depth: usize) -> Result<(), SchemaError> {
        check_limit(depth, IMPORT_DEPTH_MAX, "levels of imports")?;
        self.exports.insert(name.to_owned(), None);
        // The references were accepted earlier, possibly by another registry.
        self.outliner
            .file(&mut file, self.source.is_stored || depth > 0)
            .map_err(|it| if depth > 0 { in_import(name, it) } else { it })?;
        let public: BTreeSet<i32> = std::mem::take(&mut file.public_dependency).into_iter().collect();
        let (mut visible, mut exported) = (BTreeSet::new(), BTreeSet::new());
        for (index, import) in (0..).zip(&file.dependency) {
            self.outliner.count_name(import)?;
            if !self.exports.contains_key(import) {
                self.add(import, self.open(import)?, depth + 1)?;
            }
            let Some(Some(files)) = self.exports.get(import) else {
                return Err(invalid(&format!("\"{import}\" imports itself")));
            };
            for &other in files {
                self.outliner.count_name(self.files[other].name())?;
                visible.insert(other);
                exported.extend(public.contains(&index).then_some(other));
            }
        }
        file.name = Some(name.to_owned());
        file.dependency = visible.into_iter().map(|it| self.files[it].name().to_owned()).collect();
        file.weak_dependency = Vec::new();
        exported.insert(self.files.len());
        self.exports.insert(name.to_owned(), Some(exported));
        self.files.push(file);
        Ok(())
    }

    fn open(&self, name: &str) -> Result<FileDescriptorProto, SchemaError> {
        let Some(reference) = self.source.references.iter().find(|it| it.name == name) else {
            return builtin::file(name).ok_or_else(|| {
                invalid(&format!("the import \"{name}\" is not built in, and no reference has that name"))
            });
        };
        let file = match source::decode_base64(&reference.text) {
            Some(descriptor) => source::parse_descriptor(&descriptor),
            None => source::parse_text(&reference.text),
        };
        file.map_err(|it| in_import(name, it))
    }
}

/// Completes a parsed file from its linked outline, as protoc would write it.
pub(super) fn qualify(file: &mut FileDescriptorProto, linked: &FileDescriptor) -> Result<(), SchemaError> {
    let (outline, pool) = (linked.file_descriptor_proto(), linked.parent_pool());
    file.name.clone_from(&outline.name);
    for (service, outline) in file.service.iter_mut().zip(&outline.service) {
        for (method, outline) in service.method.iter_mut().zip(&outline.method) {
            method.input_type.clone_from(&outline.input_type);
            method.output_type.clone_from(&outline.output_type);
        }
    }
    qualify_fields(&mut file.extension, &outline.extension, pool)?;
    qualify_messages(&mut file.message_type, &outline.message_type, pool)
}

fn qualify_messages(
    messages: &mut [DescriptorProto],
    outlines: &[DescriptorProto],
    pool: &DescriptorPool,
) -> Result<(), SchemaError> {
    for (message, outline) in messages.iter_mut().zip(outlines) {
        qualify_fields(&mut message.field, &outline.field, pool)?;
        qualify_fields(&mut message.extension, &outline.extension, pool)?;
        qualify_messages(&mut message.nested_type, &outline.nested_type, pool)?;
    }
    Ok(())
}

fn qualify_fields(
    fields: &mut [FieldDescriptorProto],
    outlines: &[FieldDescriptorProto],
    pool: &DescriptorPool,
) -> Result<(), SchemaError> {
    for (field, outline) in fields.iter_mut().zip(outlines) {
        field.r#type = outline.r#type;
        field.type_name.clone_from(&outline.type_name);
        field.extendee.clone_from(&outline.extendee);
        field.json_name = field.json_name.take().or_else(|| Some(literal::camel_case(field.name())));
        if let (Some(default), Some(name)) = (&field.default_value, &field.type_name)
            && pool.get_enum_by_name(name).and_then(|it| it.get_value_by_name(default)).is_none()
        {
            return Err(invalid(&format!(
                "the default of the field {} is not a value of {name}",
                field.name()
            )));
        }
    }
    Ok(())
}
