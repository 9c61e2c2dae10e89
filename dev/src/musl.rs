//! Builds the static binary against musl. A static glibc would still load the system's libraries to resolve host names.
//!
//! Where rustup cannot add the musl target, the standard library and libunwind are compiled from conda-forge's `rust-src`.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::conda;
use crate::install::{command, need};
use crate::process::{cargo, passes, quietly, target};

const UNWIND_SOURCES: [&str; 5] = [
    "libunwind.cpp",
    "UnwindLevel1.c",
    "UnwindLevel1-gcc-ext.c",
    "UnwindRegistersRestore.S",
    "UnwindRegistersSave.S",
];

/// Builds `ottla` for the architecture of this machine, and returns its path.
pub fn build() -> Result<PathBuf, Box<dyn Error>> {
    let triple = format!("{}-unknown-linux-musl", std::env::consts::ARCH);
    need(&["musl-gcc"], &["musl-tools"])?;
    let mut build =
        cargo(&["rustc", "--profile", "dist", "--locked", "--package", "ottla", "--bin", "ottla"]);
    build.args(["--target", &triple]);
    build.env(format!("CC_{}", triple.replace('-', "_")), "musl-gcc");
    let libraries = quietly(command("rustc", &["--print", "target-libdir", "--target", &triple]))?;
    if !Path::new(libraries.trim()).exists()
        && let Err(why) = quietly(command("rustup", &["target", "add", &triple]))
    {
        println!("{why}\nCompiling the standard library for {triple} instead");
        use_std_from_source(&mut build)?;
    }
    if !passes(build) {
        return Err(format!("the build for {triple} failed").into());
    }
    Ok(target().join(triple).join("dist/ottla"))
}

fn use_std_from_source(build: &mut Command) -> Result<(), Box<dyn Error>> {
    let rustc = quietly(command("rustc", &["--version"]))?;
    let version = rustc.split_whitespace().nth(1).ok_or("rustc reports no version")?;
    let prefix = conda::install("rust-src", version, &["--no-deps"])?;
    let (source, runtime) = (prefix.join("lib/rustlib/src/rust"), prefix.join("musl-runtime"));
    fs::create_dir_all(&runtime)?;
    copy_c_runtime(&runtime)?;
    build_libunwind(&source.join("src/llvm-project/libunwind"), &runtime)?;
    // Cargo has no other setting for sources outside the toolchain, which this command must not modify.
    build.env("__CARGO_TESTS_ONLY_SRC_ROOT", source.join("library")).env("RUSTC_BOOTSTRAP", "1");
    build.args(["-Zbuild-std", "--", "-Clink-self-contained=yes", "-L"]).arg(runtime);
    // mimalloc calls `__popcountdi2`, which only rustup's build of the compiler's built-ins has.
    build.arg("-Clink-arg=-lgcc");
    Ok(())
}

/// Copies the C library and the start files, which rustup's target would include.
fn copy_c_runtime(out: &Path) -> Result<(), String> {
    let copy = |from: &str, name: &str| fs::copy(from, out.join(name)).map_err(|e| format!("{from}: {e}"));
    for name in ["libc.a", "crt1.o", "rcrt1.o", "crti.o", "crtn.o"] {
        copy(&format!("/usr/lib/{}-linux-musl/{name}", std::env::consts::ARCH), name)?;
    }
    for name in ["crtbegin.o", "crtbeginS.o", "crtend.o", "crtendS.o"] {
        copy(quietly(command("cc", &[&format!("-print-file-name={name}")]))?.trim(), name)?;
    }
    Ok(())
}

/// Builds LLVM's unwinder, because the system's `libgcc_eh` depends on glibc.
fn build_libunwind(source: &Path, out: &Path) -> Result<(), String> {
    need(&["g++"], &["g++"])?;
    let mut archive = command("ar", &["crs"]);
    archive.arg(out.join("libunwind.a"));
    for name in UNWIND_SOURCES {
        let object = out.join(name).with_extension("o");
        let mut compile = command("musl-gcc", &["-c", "-O2", "-fPIC", "-funwind-tables", "-DNDEBUG"]);
        compile.args(["-D_LIBUNWIND_IS_NATIVE_ONLY", "-I"]).arg(source.join("include"));
        if name.ends_with(".cpp") {
            compile.args(["-std=c++17", "-nostdinc++", "-fno-exceptions", "-fno-rtti"]);
        } else {
            compile.arg("-fexceptions");
        }
        compile.arg(source.join("src").join(name)).arg("-o").arg(&object);
        quietly(compile)?;
        archive.arg(object);
    }
    quietly(archive).map(drop)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// The release profile optimises the binary's package for size, and LTO would apply that level to the data path.
    #[test]
    fn lto_of_the_shipped_binary_optimises_for_speed() {
        let mut plan = cargo(&["build", "--profile", "dist", "-Zunstable-options", "--unit-graph"]);
        plan.env("RUSTC_BOOTSTRAP", "1");
        let plan: Value = serde_json::from_str(&quietly(plan).unwrap()).unwrap();
        let is_binary =
            |unit: &&Value| unit["target"]["name"] == "ottla" && unit["target"]["kind"][0] == "bin";
        let profile = &plan["units"].as_array().unwrap().iter().find(is_binary).unwrap()["profile"];
        assert_eq!([&profile["lto"], &profile["opt_level"]], ["thin", "3"]);
    }
}
