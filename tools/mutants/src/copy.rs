//! The mutated copy of the working tree.

use std::{
    collections::HashSet,
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};

use crate::{command::output, list::Mutant, switch};

/// Updates `tree` to the working tree plus switches. Unchanged files are not rewritten, so that
/// cargo does not recompile them.
pub(crate) fn update(tree: &Path, mutants: &[Mutant]) -> Result<()> {
    let list = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
    let files = output(Command::new("git").args(list))?;
    let mut copies = HashSet::new();
    for file in files.split('\0').filter(|file| Path::new(file).is_file()) {
        let mut content = fs::read(file).with_context(|| format!("read {file}"))?;
        let here = mutants.iter().filter(|mutant| mutant.file == file);
        switch::insert(&mut content, here.map(|mutant| &mutant.switch).collect());
        let copy = tree.join(file);
        if !fs::read(&copy).is_ok_and(|before| before == content) {
            fs::create_dir_all(copy.parent().unwrap_or(tree))
                .and_then(|()| fs::write(&copy, content))
                .with_context(|| format!("write {}", copy.display()))?;
        }
        copies.insert(copy);
    }
    remove_others(tree, &copies).with_context(|| format!("clean {}", tree.display()))
}

fn remove_others(folder: &Path, copies: &HashSet<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_others(&entry.path(), copies)?;
        } else if !copies.contains(&entry.path()) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
