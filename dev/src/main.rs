//! The binary behind the `cargo dev` alias.

fn main() -> std::process::ExitCode {
    ottla_dev::main()
}
