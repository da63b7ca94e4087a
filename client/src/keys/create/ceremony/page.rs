//! The printable page of a ceremony: one HTML file that loads nothing.

use std::fmt::Write as _;

use super::VouchedCeremony;
use symbolon_protocol::genesis::Genesis;

use super::document::{CeremonyFile, Document};
use crate::base::error::Error;

const STYLE: &str = "\
@page { size: A4; margin: 18mm }
body { font: 10.5pt/1.45 Georgia, 'Times New Roman', serif; color: #000; max-width: 174mm; margin: 0 auto; padding: 8mm 0 }
h1 { font-size: 18pt; margin: 0 0 2mm }
h2 { font-size: 12pt; margin: 7mm 0 2mm; border-bottom: .3mm solid #000 }
table { border-collapse: collapse; width: 100%; page-break-inside: avoid }
th, td { text-align: left; vertical-align: top; padding: 1mm 3mm 1mm 0 }
thead th { border-bottom: .2mm solid #000; font-weight: normal; font-style: italic }
code { font: 9pt 'DejaVu Sans Mono', Menlo, Consolas, monospace; overflow-wrap: anywhere }
.check { font: bold 15pt 'DejaVu Sans Mono', Menlo, Consolas, monospace; border: .5mm solid #000; padding: 4mm; margin: 3mm 0; text-align: center }
.sign td { height: 11mm; border-bottom: .2mm solid #000; vertical-align: bottom }
footer { margin-top: 8mm; font-size: 9pt }
";

impl CeremonyFile {
    /// A page for people to print and sign: plain HTML, which loads nothing.
    ///
    /// # Errors
    /// `verification_failed` if the record does not verify.
    pub fn to_html(&self, genesis: &Genesis) -> Result<String, Error> {
        VouchedCeremony::from(self.clone()).to_html(genesis)
    }
}

impl VouchedCeremony {
    /// As [`CeremonyFile::to_html`].
    pub fn to_html(&self, genesis: &Genesis) -> Result<String, Error> {
        Ok(html(&self.document(genesis)?))
    }
}

/// Text as it may stand anywhere in a page.
fn safe(text: &str) -> String {
    symbolon_files::escape::line(text)
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

fn code(text: &str) -> String {
    format!("<code>{}</code>", safe(text))
}

/// A table without headings: what it is, and its value, which is HTML.
fn facts(rows: &[(&str, String)]) -> String {
    let row = |(name, value): &(&str, String)| format!("<tr><th>{name}</th><td>{value}</td></tr>\n");
    format!("<table>\n{}</table>\n", rows.iter().map(row).collect::<String>())
}

/// A table with headings; cells are HTML.
fn table(class: &str, headings: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let head: String = headings.iter().map(|heading| format!("<th>{heading}</th>")).collect();
    let cells = |row: Vec<String>| row.iter().map(|cell| format!("<td>{cell}</td>")).collect::<String>();
    let body: String = rows.map(|row| format!("<tr>{}</tr>\n", cells(row))).collect();
    format!("<table class=\"{class}\">\n<thead><tr>{head}</tr></thead>\n<tbody>\n{body}</tbody>\n</table>\n")
}

fn html(of: &Document) -> String {
    let mut key = vec![
        ("Name", safe(&of.key)),
        ("Algorithm", safe(&of.algorithm)),
        ("Public key", code(&of.public_key)),
        ("Id, the digest of the plan", code(&of.key_id)),
        ("Signs with", format!("any {} of {} nodes", of.threshold, of.holders.len())),
        ("Expires", of.expires.as_deref().map_or_else(|| "never".to_owned(), safe)),
    ];
    key.extend(of.tags.iter().map(|(name, value)| ("Tag", format!("{} = {}", safe(name), safe(value)))));
    let people = of
        .participants
        .iter()
        .map(|one| vec![safe(&one.name), safe(&one.confirmed), safe(&one.answers_for.join(", ")), code(&one.identity)]);
    let holders = of
        .holders
        .iter()
        .map(|one| vec![safe(&one.node), safe(&one.attested_by), safe(&one.attested), code(&one.identity)]);
    let recorded = match of.recorded_at_entry {
        Some(index) => format!("entry {index}"),
        None => "<strong>not yet: the ceremony is not closed</strong>".to_owned(),
    };
    let history = facts(&[
        ("Key active from", format!("entry {}", of.active_at_entry)),
        ("Record in the history", recorded),
        ("Digest of the record", code(&of.record_digest)),
        ("Transcript of the generation", code(&of.transcript)),
        ("Certificate", code(&of.certificate)),
        ("Release of the nodes", safe(&of.release)),
        ("Cluster", format!("{} {}", safe(&of.cluster), code(&of.cluster_id))),
    ]);
    let signatures = of.participants.iter().map(|one| vec![safe(&one.name), String::new(), String::new()]);

    let mut page = String::new();
    let title = format!("Key ceremony: {}", safe(&of.key));
    // A string takes everything.
    let _ = write!(
        page,
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n<title>{title}</title>\n<style>\n{STYLE}</style>\n</head>\n\
         <body>\n<h1>{title}</h1>\n<p>Planned by {} at {}.</p>\n\
         <h2>Check value</h2>\n<p class=\"check\">{}</p>\n<h2>Key</h2>\n{}<h2>Participants</h2>\n{}<h2>Nodes</h2>\n{}\
         <h2>Evidence</h2>\n{history}<h2>Signatures</h2>\n{}\
         <footer><p>Every participant signed the plan with the identity that is named here, and the check value for the nodes it answers for. \
         Times are UTC. The file that belongs to this page proves it: <code>symbolon ceremony verify FILE --genesis GENESIS</code>.</p></footer>\n\
         </body>\n</html>\n",
        safe(&of.planned_by),
        safe(&of.planned),
        safe(&of.check_value),
        facts(&key),
        table("", &["Name", "Plan confirmed", "Answers for", "Identity"], people),
        table("", &["Node", "Read by", "At", "Identity"], holders),
        table("sign", &["Name", "Place and date", "Signature"], signatures),
    );
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_that_somebody_named_becomes_part_of_the_page() {
        assert_eq!(safe("<b a=\"x\">&"), "&lt;b a=&quot;x&quot;&gt;&amp;");
        assert_eq!(safe("a\u{202e}b\n"), r"a\u{202e}b\n");
    }
}
