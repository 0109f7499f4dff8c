//! The next steps printed after the demo: loading simulated payments into the user's own node.

use std::{env, path::Path};

use crate::shell::quoted;

/// The text that the demo prints at the end.
pub(super) fn steps() -> String {
    let file = "payments.csv";
    let path = path().map(|path| format!("  {path}\n")).unwrap_or_default();
    format!(
        "\nNext, load such payments into a node of your own. In another terminal:\n\n\
         {path}  embergrid node\n\n\
         Then, in the root directory of the repository:\n\n\
         {path}  embergrid demo --write-payments {file} --rows 1000\n{}\n\n\
         README.md explains these commands. To watch the payments in a browser instead:\n\n\
         {path}  embergrid demo --serve",
        load(Path::new(file), false)
    )
}

/// The commands that load a payments file into a running node, one per line.
pub(super) fn load(file: &Path, is_precomputed: bool) -> String {
    let (stem, version) = if is_precomputed { ("payments-precomputed", 1) } else { ("payments", 2) };
    let query = if is_precomputed {
        "SELECT id, amount, fraud FROM payments WHERE fraud > 0.5"
    } else {
        "SELECT card, amount, count_1h, fraud, decision FROM payments WHERE decision <> 'approve'"
    };
    let file = quoted(&file.to_string_lossy());
    format!(
        "  embergrid model deploy payments models/payments/{version} --alias champion\n  \
         embergrid apply -f cluster/{stem}.schema.toml -f cluster/{stem}.binding.toml\n  \
           embergrid map load payments {file}\n  \
           embergrid sql \"{query} ORDER BY id LIMIT 10\""
    )
}

/// The shell command that adds `embergrid` to `PATH`, if this process was started by path, as with
/// `cargo run`.
fn path() -> Option<String> {
    let was_found_in_path = Path::new(&env::args_os().next()?).components().count() == 1;
    if was_found_in_path {
        return None;
    }

    let program = env::current_exe().ok()?;
    let directory = program.parent()?;
    Some(format!("PATH={}:$PATH", quoted(&directory.to_string_lossy())))
}
