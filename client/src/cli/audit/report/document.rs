//! A report as paragraphs and tables, for a terminal or as HTML.

use askama::Template;
use symbolon_files::escape;
use symbolon_protocol::error::ErrorCode;

use crate::cli::common::out::{Done, Out, fail};

/// How many names of a list a terminal gets. JSON and HTML have all.
const NAMES_PRINTED: usize = 8;

#[derive(Template)]
#[template(path = "report.html")]
pub(super) struct Document {
    title: String,
    pub(super) subject: String,
    blocks: Vec<Block>,
}

enum Block {
    Heading(String),
    Text(String),
    Names(&'static str, Vec<String>),
    Command(String),
    Table(&'static [&'static str], Vec<Vec<String>>),
}

impl Document {
    pub(super) fn new(title: impl Into<String>) -> Self {
        Self { title: title.into(), subject: String::new(), blocks: Vec::new() }
    }

    pub(super) fn heading(&mut self, text: &str) {
        self.blocks.push(Block::Heading(escape::line(text)));
    }

    pub(super) fn text(&mut self, text: &str) {
        self.blocks.push(Block::Text(escape::line(text)));
    }

    pub(super) fn command(&mut self, command: &str) {
        self.blocks.push(Block::Command(escape::line(command)));
    }

    /// Left out if there are none.
    pub(super) fn names(&mut self, label: &'static str, names: &[String]) {
        if !names.is_empty() {
            self.blocks.push(Block::Names(label, names.iter().map(|name| escape::line(name)).collect()));
        }
    }

    pub(super) fn table<const N: usize>(
        &mut self,
        headings: &'static [&'static str; N],
        rows: impl IntoIterator<Item = [String; N]>,
    ) {
        self.blocks.push(Block::Table(headings, rows.into_iter().map(Vec::from).collect()));
    }

    pub(super) fn to_html(&self) -> Done<String> {
        self.render().or_else(|error| fail(ErrorCode::Internal, format!("the page cannot be rendered: {error}")))
    }

    pub(super) fn print(&self, out: &Out) -> Done {
        out.line(&self.title)?;
        out.line(&self.subject)?;
        self.blocks.iter().try_for_each(|block| match block {
            Block::Heading(text) => out.block(&format!("\n{text}")),
            Block::Text(text) => out.line(&format!("  {text}")),
            Block::Command(command) => out.line(&format!("  $ {command}")),
            Block::Names(label, names) => {
                let (shown, rest) = names.split_at(names.len().min(NAMES_PRINTED));
                let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
                out.line(&format!("  {label}: {}{more}", shown.join(", ")))
            }
            Block::Table(headings, rows) => {
                let headings: Vec<String> = headings.iter().map(|heading| heading.to_uppercase()).collect();
                out.line("")?;
                out.table(&Vec::from_iter(headings.iter().map(String::as_str)), rows.clone())
            }
        })
    }
}
