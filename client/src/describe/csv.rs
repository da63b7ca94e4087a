//! CSV (RFC 4180) in which untrusted text stays text, in a spreadsheet and on a terminal.

use symbolon_files::escape;

/// What starts a formula, also in the full-width forms that some spreadsheets accept.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// One line of cells, with its line break.
pub(super) fn line(cells: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    Vec::from_iter(cells.into_iter().map(|text| cell(text.as_ref()))).join(",") + "\r\n"
}

fn cell(text: &str) -> String {
    // Where the list separator is a semicolon, a spreadsheet starts a new cell at each, even between these quotes.
    let parts = Vec::from_iter(escape::line(text).split(';').map(without_formula));
    format!("\"{}\"", parts.join(";").replace('"', "\"\""))
}

fn without_formula(text: &str) -> String {
    let start = text.trim_start_matches(|c: char| c.is_whitespace() || c == '"');
    if start.starts_with(FORMULA_STARTS) { format!("'{text}") } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text() {
        assert_eq!(line(["a,b", "say \"hi\"", "", "a-b=c"]), "\"a,b\",\"say \"\"hi\"\"\",\"\",\"a-b=c\"\r\n");
        assert_eq!(["=1+1", " @x", "a;-2", "＋1"].map(cell), ["\"'=1+1\"", "\"' @x\"", "\"a;'-2\"", "\"'＋1\""]);
        assert_eq!(cell("\t=1\r\n\u{1b}[2J\u{202e}"), r#""\t=1\r\n\u{1b}[2J\u{202e}""#);
    }
}
