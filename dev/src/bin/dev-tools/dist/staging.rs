//! The temporary directory from which an archive is built.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use clap_complete::Shell;

use super::Fallible;

/// A directory whose content goes into an archive, with modes that do not depend on the umask.
pub(super) struct Staging(pub(super) PathBuf);

impl Staging {
    pub(super) fn new(dir: PathBuf) -> Fallible<Staging> {
        if dir.exists() {
            fs::remove_dir_all(&dir)?;
        }
        Ok(Staging(dir))
    }

    pub(super) fn write(&self, name: &str, content: &[u8], mode: u32) -> Fallible<()> {
        let path = self.0.join(name);
        for dir in path.ancestors().skip(1).take_while(|dir| dir.starts_with(&self.0)) {
            fs::create_dir_all(dir)?;
            fs::set_permissions(dir, fs::Permissions::from_mode(0o755))?;
        }
        fs::write(&path, content)?;
        Ok(fs::set_permissions(path, fs::Permissions::from_mode(mode))?)
    }

    pub(super) fn copy(&self, from: &Path, name: &str, mode: u32) -> Fallible<()> {
        self.write(name, &fs::read(from).map_err(|e| format!("{}: {e}", from.display()))?, mode)
    }

    /// Writes the man pages and the shell completions under `share`, where `man` and the shells find them.
    pub(super) fn write_manuals(&self, share: &str) -> Fallible<()> {
        let mut ottla = ottla::cli::definition();
        ottla.build();
        let mut commands = vec![&ottla];
        while let Some(command) = commands.pop() {
            commands.extend(
                command
                    .get_subcommands()
                    .filter(|command| !command.is_hide_set() && command.get_name() != "help"),
            );
            let (page, mut text) = (clap_mangen::Man::new(command.clone()), Vec::new());
            page.render(&mut text)?;
            self.write(&format!("{share}/man/man1/{}", page.get_filename()), &text, 0o644)?;
        }
        for (shell, path) in [
            (Shell::Bash, "bash-completion/completions/ottla"),
            (Shell::Zsh, "zsh/vendor-completions/_ottla"),
            (Shell::Fish, "fish/vendor_completions.d/ottla.fish"),
        ] {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut ottla, "ottla", &mut script);
            self.write(&format!("{share}/{path}"), &script, 0o644)?;
        }
        Ok(())
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
