//! The product's one binary.

#[global_allocator]
static ALLOCATOR: ottla::env::Allocator = ottla::env::Allocator;

fn main() -> std::process::ExitCode {
    ottla::cli::run(std::env::args_os())
}
