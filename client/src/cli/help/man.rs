//! `symbolon man`.

use std::path::PathBuf;

use clap::Command;
use symbolon_client::Error;

use super::layout;
use crate::cli::common::context::Context;
use crate::cli::common::out::Done;

#[derive(Debug, clap::Args)]
pub(crate) struct Man {
    /// Write a page for every command into this directory
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

pub(crate) fn run(context: &Context, command: Command, args: &Man) -> Done {
    let command = layout::with_common_options(command);
    let Some(directory) = &args.dir else {
        let mut page = Vec::new();
        let rendered = clap_mangen::Man::new(command).render(&mut page);
        rendered.map_err(|error| Error::file("make", "the manual page".as_ref(), &error))?;
        return context.out.raw(&page);
    };
    let written = std::fs::create_dir_all(directory).and_then(|()| clap_mangen::generate_to(command, directory));
    written.map_err(|error| Error::file("write manual pages into", directory, &error))?;
    context.out.note(&format!("manual pages are in {}", directory.display()));
    Ok(())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::collections::BTreeSet;

    use clap::{CommandFactory as _, Parser as _};

    use super::*;
    use crate::cli::{Args, with_help};

    fn names(command: &Command, name: String, all: &mut BTreeSet<String>) {
        for inner in command.get_subcommands() {
            names(inner, format!("{name}-{}", inner.get_name()), all);
        }
        all.insert(format!("{name}.1"));
    }

    #[test]
    fn every_command_has_a_manual_page() {
        let global = Args::try_parse_from(["symbolon", "status", "-o", "json"]).unwrap().global;
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("man1");
        assert!(
            run(&Context::new(Ok(Default::default()), global), with_help(), &Man { dir: Some(directory.clone()) })
                .is_ok()
        );
        let mut expected = BTreeSet::new();
        names(&Args::command(), "symbolon".to_owned(), &mut expected);
        assert!(expected.contains("symbolon.1") && expected.contains("symbolon-key-rotate.1"));
        let made = std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().file_name());
        assert_eq!(made.map(|name| name.into_string().unwrap()).collect::<BTreeSet<_>>(), expected);
        let page = std::fs::read_to_string(directory.join("symbolon-key-rotate.1")).unwrap();
        assert!(page.contains("expires") && page.contains("not inherited"), "{page}");
        assert!(page.contains("\n  symbolon key rotate orders\n"), "{page}");
        assert!(page.contains("Genesis file of the cluster") && page.contains("SYMBOLON_PROFILE"), "{page}");
    }
}
