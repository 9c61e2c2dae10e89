//! Reads a password from a file, from stdin, or from a prompt that does not echo it.

use std::io::{self, IsTerminal as _, Write as _};
use std::mem::MaybeUninit;
use std::path::Path;

use crate::admin::AdminError;
use crate::env::Env;
use crate::env::disk::read_file;

const FILE_BYTES_MAX: u64 = 64 * 1024;
const CTRL_C: u8 = 3;

/// The first line of `file` or of stdin. On a terminal, the password is entered twice.
pub(super) fn read(env: &Env, file: Option<&Path>) -> Result<String, AdminError> {
    let text = match file {
        Some(path) => read_file(&*env.disk, path, FILE_BYTES_MAX)
            .and_then(|bytes| String::from_utf8(bytes).map_err(|_| io::Error::other("it is not UTF-8")))
            .map_err(|error| io::Error::other(format!("{}: {error}", path.display()))),
        None if io::stdin().is_terminal() => prompt_twice(),
        None => read_line(),
    };
    let text = text.map_err(|error| AdminError::Usage(format!("Cannot read the password: {error}")))?;
    let empty =
        || AdminError::Usage("The password is empty. Pass it on stdin or with --password-file".to_owned());
    // Editors add a byte order mark, which no client would send.
    text.trim_start_matches('\u{feff}')
        .lines()
        .next()
        .map(|line| line.trim_end_matches('\r'))
        .filter(|line| !line.is_empty())
        .map(str::to_owned)
        .ok_or_else(empty)
}

fn read_line() -> io::Result<String> {
    let mut line = String::new();
    io::stdin().read_line(&mut line).map(|_| line)
}

fn prompt_twice() -> io::Result<String> {
    let mut original = MaybeUninit::uninit();
    // SAFETY: The pointer is valid for writes, and the structure is read only after tcgetattr has filled it.
    let original = unsafe {
        if libc::tcgetattr(libc::STDIN_FILENO, original.as_mut_ptr()) != 0 {
            return Err(io::Error::last_os_error());
        }
        original.assume_init()
    };
    let mut silent = original;
    // Ctrl-C ends the line instead of the process, which would leave the terminal without echo.
    silent.c_lflag &= !(libc::ECHO | libc::ISIG);
    silent.c_cc[libc::VEOL] = CTRL_C;
    set_terminal(&silent)?;
    let entered = prompt("Password: ").and_then(|first| Ok((first, prompt("Repeat the password: ")?)));
    set_terminal(&original)?;
    let (first, second) = entered?;
    if first == second { Ok(first) } else { Err(io::Error::other("the two entries differ")) }
}

fn prompt(label: &str) -> io::Result<String> {
    write!(io::stderr(), "{label}")?;
    let mut line = [0; 4096];
    // A terminal returns one line for each read.
    let length = io::Read::read(&mut io::stdin(), &mut line)?;
    writeln!(io::stderr())?;
    if line[..length].contains(&CTRL_C) {
        return Err(io::Error::other("cancelled"));
    }
    String::from_utf8(line[..length].to_vec()).map_err(|_| io::Error::other("it is not UTF-8"))
}

fn set_terminal(settings: &libc::termios) -> io::Result<()> {
    // SAFETY: `settings` is a valid structure, which tcsetattr only reads.
    if unsafe { libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, settings) } == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}
