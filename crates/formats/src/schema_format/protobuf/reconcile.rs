//! Makes outlines linkable that Confluent's registry accepts, and protoc does not.
//!
//! That registry resolves a name in all references and built-in files, whether they are imported or not, and in every enclosing
//! scope. It checks neither that names are unique nor that the numbers of extensions are.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};

use super::{FIELD_NUMBER_MAX, full_name};

/// The last file is the schema, which stays as it is unless `is_stored`. Returns the files that it uses without importing them.
pub(super) fn reconcile(files: &mut [FileDescriptorProto], is_stored: bool) -> Vec<String> {
    let imports = files.len().saturating_sub(1);
    // The first declaration of a name keeps it.
    let order: Vec<usize> = (imports..files.len()).filter(|_| is_stored).chain(0..imports).collect();
    let mut names = Names::default();
    for package in files.iter().map(|it| it.package()) {
        names.all.extend(package.match_indices('.').map(|it| package[..it.0].to_owned()));
        names.all.insert(package.to_owned());
    }
    for &index in &order {
        names.file = index;
        names.declare_file(&mut files[index]);
    }
    let mut implicit = Vec::new();
    for &index in &order {
        names.resolve_file(&mut files[index]);
        let visible: BTreeSet<&str> = files[index].dependency.iter().map(String::as_str).collect();
        let used = std::mem::take(&mut names.used).into_iter().filter(|&it| it != index);
        let used = used.map(|it| files[it].name()).filter(|it| !visible.contains(it));
        let added: Vec<String> = used.map(str::to_owned).collect();
        files[index].dependency.extend_from_slice(&added);
        if index == imports {
            implicit = added;
        }
    }
    implicit
}

#[derive(Default)]
struct Names {
    all: BTreeSet<String>,
    /// The file of each message and enum.
    types: BTreeMap<String, usize>,
    /// The file whose names are being declared.
    file: usize,
    /// The files in which names were resolved.
    used: BTreeSet<usize>,
    /// The extended message and the number of each extension.
    extensions: BTreeSet<(String, i32)>,
}

impl Names {
    /// Renames the declaration if its name is taken, and returns its full name.
    fn declare(&mut self, scope: &str, name: &mut Option<String>) -> String {
        let name = name.get_or_insert_default();
        if self.all.contains(&full_name(scope, name)) {
            *name = format!("{name}#{}", self.all.len());
        }
        self.all.insert(full_name(scope, name));
        full_name(scope, name)
    }

    fn declare_file(&mut self, file: &mut FileDescriptorProto) {
        let package = file.package().to_owned();
        self.declare_types(&package, &mut file.message_type, &mut file.enum_type);
        file.extension.iter_mut().for_each(|it| _ = self.declare(&package, &mut it.name));
        for service in &mut file.service {
            let name = self.declare(&package, &mut service.name);
            service.method.iter_mut().for_each(|it| _ = self.declare(&name, &mut it.name));
        }
    }

    fn declare_types(
        &mut self,
        scope: &str,
        messages: &mut [DescriptorProto],
        enums: &mut [EnumDescriptorProto],
    ) {
        for message in messages {
            let name = self.declare(scope, &mut message.name);
            self.declare_types(&name, &mut message.nested_type, &mut message.enum_type);
            let fields = message.field.iter_mut().chain(&mut message.extension).map(|it| &mut it.name);
            for member in fields.chain(message.oneof_decl.iter_mut().map(|it| &mut it.name)) {
                self.declare(&name, member);
            }
            self.types.insert(name, self.file);
        }
        for item in enums.iter_mut() {
            let name = self.declare(scope, &mut item.name);
            self.types.insert(name, self.file);
        }
        for value in enums.iter_mut().flat_map(|it| &mut it.value) {
            self.declare(scope, &mut value.name);
        }
    }

    /// An unknown name stays as it is, and the pool reports it.
    fn resolve(&mut self, mut scope: &str, name: &mut Option<String>) {
        let Some(name) = name.as_mut().filter(|it| !it.is_empty()) else { return };
        if name.starts_with('.') {
            scope = "";
        }
        loop {
            let candidate = full_name(scope, name.trim_start_matches('.'));
            if let Some(&file) = self.types.get(&candidate) {
                self.used.insert(file);
                *name = format!(".{candidate}");
                return;
            }
            if scope.is_empty() {
                return;
            }
            scope = scope.rsplit_once('.').map_or("", |it| it.0);
        }
    }

    fn resolve_file(&mut self, file: &mut FileDescriptorProto) {
        let package = file.package().to_owned();
        for method in file.service.iter_mut().flat_map(|it| &mut it.method) {
            self.resolve(&package, &mut method.input_type);
            self.resolve(&package, &mut method.output_type);
        }
        self.resolve_scope(&package, [&mut [], &mut file.extension], &mut file.message_type);
    }

    fn resolve_scope(
        &mut self,
        scope: &str,
        fields: [&mut [FieldDescriptorProto]; 2],
        messages: &mut [DescriptorProto],
    ) {
        for field in fields.into_iter().flatten() {
            self.resolve(scope, &mut field.type_name);
            self.resolve(scope, &mut field.extendee);
            if let Some(extendee) = &field.extendee
                && !self.extensions.insert((extendee.clone(), field.number()))
            {
                field.number = Some(FIELD_NUMBER_MAX - self.extensions.len() as i32);
                self.extensions.insert((extendee.clone(), field.number()));
            }
        }
        for it in messages {
            let name = full_name(scope, it.name());
            self.resolve_scope(&name, [&mut it.field, &mut it.extension], &mut it.nested_type);
        }
    }
}
