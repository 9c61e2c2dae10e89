//! Resolves a file's imports, from its references and the built-in files only, and then its type names.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorPool, FileDescriptor};

use super::encoded::decode_file;
use super::outline::Outliner;
use super::table::Tables;
use super::{builtin, check_limit, invalid, literal, print, reconcile, source};
use crate::schema_format::limits::{REFERENCE_DEPTH_MAX, REFERENCES_MAX};
use crate::schema_format::{SchemaError, SchemaSource};

/// A schema has no file name, but clients need one in a descriptor.
const FILE_NAME: &str = "default";
/// The last reference of a chain can import built-in files, which import each other.
const IMPORT_DEPTH_MAX: usize = REFERENCE_DEPTH_MAX + 4;

pub(super) struct Linked {
    /// The file's outline, in a pool with its imports.
    pub(super) file: FileDescriptor,
    pub(super) tables: Tables,
    /// An estimate for the pool and the tables.
    pub(super) memory_bytes: usize,
    /// The imports that are neither references nor built in. Such a file can declare options, but no type that is used.
    missing: BTreeSet<String>,
    /// The files whose types are used without an import, if the pool needed [`reconcile`].
    implicit: Option<Vec<String>>,
}

impl Linked {
    /// The pool then may have names that are not valid in text.
    pub(super) fn is_reconciled(&self) -> bool {
        self.implicit.is_some()
    }

    /// Leaves the imports that a client needs to build the file's descriptor, and can get.
    pub(super) fn correct_imports(&self, file: &mut FileDescriptorProto) {
        let modifiers = print::import_modifiers(file);
        let mut imports: Vec<_> = std::mem::take(&mut file.dependency).into_iter().zip(modifiers).collect();
        imports.retain(|it| !self.missing.contains(&it.0));
        imports.extend(self.implicit.iter().flatten().map(|it| (it.clone(), "")));
        let with = |modifier| (0..).zip(&imports).filter(|it| it.1.1 == modifier).map(|it| it.0).collect();
        (file.public_dependency, file.weak_dependency) = (with("public "), with("weak "));
        file.dependency = imports.into_iter().map(|it| it.0).collect();
    }
}

/// `file` is encoded, so that no tree exists beside the three copies that prost-reflect has while it links.
pub(super) fn link(file: &[u8], source: SchemaSource<'_>) -> Result<Linked, SchemaError> {
    match Loader::new(source, false).load(file)?.finish() {
        // Another registry may have accepted the schema or one of its references.
        Err(error @ SchemaError::Invalid(_)) if source.is_stored || !source.references.is_empty() => {
            Loader::new(source, true).load(file).and_then(Loader::finish).map_err(|_| error)
        }
        linked => linked,
    }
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
    missing: BTreeSet<String>,
    /// Loads all references and built-in files, and reconciles them.
    is_lenient: bool,
}

impl<'a> Loader<'a> {
    fn new(source: SchemaSource<'a>, is_lenient: bool) -> Loader<'a> {
        let (outliner, exports, missing) = Default::default();
        Loader { source, outliner, files: Vec::new(), exports, missing, is_lenient }
    }

    fn load(mut self, file: &[u8]) -> Result<Loader<'a>, SchemaError> {
        self.add(FILE_NAME, decode_file(file)?, 0).map(|()| self)
    }

    fn finish(self) -> Result<Linked, SchemaError> {
        let Loader { source, outliner, mut files, missing, is_lenient, .. } = self;
        let implicit = is_lenient.then(|| reconcile::reconcile(&mut files, source.is_stored));
        let file = build_pool(files).map_err(|error| match (error, missing.first()) {
            (SchemaError::Invalid(cause), Some(name)) => invalid(&format!(
                "the import \"{name}\" is not built in, and no reference has that name: {cause}"
            )),
            (error, _) => error,
        })?;
        let tables = Tables::new(&file)?;
        Ok(Linked { file, tables, memory_bytes: outliner.memory_bytes(), missing, implicit })
    }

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
            self.import(import, depth + 1)?;
            let Some(Some(files)) = self.exports.get(import) else {
                return Err(invalid(&format!("\"{import}\" imports itself")));
            };
            for &other in files {
                self.outliner.count_name(self.files[other].name())?;
                visible.insert(other);
                exported.extend(public.contains(&index).then_some(other));
            }
        }
        if self.is_lenient && depth == 0 {
            let references = self.source.references.iter().map(|it| it.name.clone());
            references.chain(builtin::names()).try_for_each(|it| self.import(&it, 1))?;
        }
        file.name = Some(name.to_owned());
        file.dependency = visible.into_iter().map(|it| self.files[it].name().to_owned()).collect();
        file.weak_dependency = Vec::new();
        exported.insert(self.files.len());
        self.exports.insert(name.to_owned(), Some(exported));
        self.files.push(file);
        Ok(())
    }

    fn import(&mut self, name: &str, depth: usize) -> Result<(), SchemaError> {
        if self.exports.contains_key(name) {
            return Ok(());
        }
        if let Some(file) = self.open(name).map_err(|it| in_import(name, it))? {
            return self.add(name, file, depth);
        }
        self.exports.insert(name.to_owned(), Some(BTreeSet::new()));
        self.missing.insert(name.to_owned());
        check_limit(self.missing.len(), REFERENCES_MAX, "imports without a reference")
    }

    fn open(&self, name: &str) -> Result<Option<FileDescriptorProto>, SchemaError> {
        let Some(reference) = self.source.references.iter().find(|it| it.name == name) else {
            return Ok(builtin::file(name));
        };
        Ok(Some(match source::decode_base64(&reference.text) {
            Some(descriptor) => source::parse_descriptor(&descriptor)?,
            None => source::parse_leniently(&reference.text)?.0,
        }))
    }
}

/// Completes a parsed file from its linked outline, as protoc would write it.
pub(super) fn qualify(
    file: &mut FileDescriptorProto,
    linked: &Linked,
    is_stored: bool,
) -> Result<(), SchemaError> {
    let outline = linked.file.file_descriptor_proto();
    // Other registries do not check defaults, and reconciling can rename a value.
    let pool = (!is_stored && !linked.is_reconciled()).then(|| linked.file.parent_pool());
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
    pool: Option<&DescriptorPool>,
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
    pool: Option<&DescriptorPool>,
) -> Result<(), SchemaError> {
    for (field, outline) in fields.iter_mut().zip(outlines) {
        field.r#type = outline.r#type;
        field.type_name.clone_from(&outline.type_name);
        field.extendee.clone_from(&outline.extendee);
        field.json_name = field.json_name.take().or_else(|| Some(literal::camel_case(field.name())));
        if let (Some(default), Some(name), Some(pool)) = (&field.default_value, &field.type_name, pool)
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
