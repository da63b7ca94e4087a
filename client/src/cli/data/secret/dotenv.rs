//! Reads `.env` files. Programs disagree about their syntax, so a line that could mean two values is refused.
//!
//! Errors name a line and never show it.

use std::collections::BTreeMap;

use symbolon_files::escape;
use zeroize::Zeroizing;

use super::run::is_name;

const BLANKS: [char; 2] = [' ', '\t'];
const EXPANSION: &str = "has a `$` that some programs would expand: put the value in single quotes";
const WRAPPED: &str =
    "seems to be the end of a base64 value: join it to the line before, or put its own value in quotes";
/// What word processors and keyboard layouts put in place of a quote.
const OTHER_QUOTES: [char; 14] = ['`', '´', '‘', '’', '‚', '“', '”', '„', '«', '»', '‹', '›', '「', '＂'];
/// The fewest base64 digits on a line that was wrapped.
const WRAPPED_CHARS: usize = 20;
/// The base64 of a 128-bit key.
const KEY_CHARS: usize = 24;

pub(super) struct Variable {
    pub(super) line: usize,
    pub(super) value: Zeroizing<String>,
}

/// `text` has Unix line endings.
pub(super) fn parse(text: &str) -> Result<BTreeMap<&str, Variable>, String> {
    let mut variables = BTreeMap::new();
    let mut rest = text;
    let mut line = 1;
    let mut previous_line = "";
    while !rest.is_empty() {
        let (first_line, next_line) = split_line(rest);
        let mut after = next_line;
        if !is_blank_or_comment(first_line) {
            let refused = |problem| format!("line {line} {problem}");
            if ends_base64(previous_line, first_line) {
                return Err(refused(WRAPPED));
            }
            let ((name, value), remainder) = assignment(rest).map_err(refused)?;
            if is_encrypted(name, &value) {
                return Err(refused(
                    "is still encrypted: import what `dotenvx decrypt --stdout` or `sops decrypt` prints",
                ));
            }
            if let Some(first) = variables.insert(name, Variable { line, value }) {
                return Err(format!("lines {} and {line} set the same variable: remove one", first.line));
            }
            after = remainder;
            previous_line = first_line;
        }
        line += rest.bytes().take(rest.len() - after.len()).filter(|byte| *byte == b'\n').count();
        rest = after;
    }
    Ok(variables)
}

/// What was read, and the text after it.
type Parsed<'a, T> = Result<(T, &'a str), &'static str>;

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

fn is_blank_or_comment(line: &str) -> bool {
    line.trim_start().chars().next().is_none_or(|first| first == '#')
}

/// A name and its value.
fn assignment(text: &str) -> Parsed<'_, (&str, Zeroizing<String>)> {
    let (name, after) = text.split_once('=').filter(|(name, _)| !name.contains('\n')).ok_or("is not NAME=VALUE")?;
    let exported = name.trim().split_once(BLANKS).filter(|(word, _)| *word == "export").map(|(_, name)| name);
    let name = exported.unwrap_or(name).trim();
    if !is_name(name) {
        return Err("has an invalid name: use letters, digits and _, and no digit at the start");
    }
    let mut start = after.trim_start_matches(BLANKS).chars();
    let (value, rest) = match start.next() {
        Some(quote @ ('\'' | '"')) => quoted(start.as_str(), quote)?,
        _ => unquoted(name, after, exported.is_some())?,
    };
    Ok(((name, value), rest))
}

/// The marks of dotenvx, sops and dotenv-vault.
fn is_encrypted(name: &str, value: &str) -> bool {
    value.starts_with("encrypted:") || value.starts_with("ENC[AES256_GCM,") || name.starts_with("DOTENV_VAULT_")
}

fn starts_expansion(after_dollar: &str) -> bool {
    after_dollar.starts_with(|next: char| next.is_ascii_alphanumeric() || "_{($".contains(next))
}

/// Whether a line that reads as `NAME=` is rather the padded end of a value. It would become a path, which is not secret.
fn ends_base64(previous_line: &str, line: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_alphanumeric() || "+/-_".contains(c);
    let line = without_comment(line).trim();
    let name = line.trim_end_matches('=');
    let padding = line.len() - name.len();
    if padding == 0 || !is_name(name) {
        return false;
    }
    let has = |class: fn(&u8) -> bool| name.as_bytes().iter().any(class);
    let has_both_cases = has(u8::is_ascii_lowercase) && has(u8::is_ascii_uppercase);
    let is_one_word = !name.contains('_');

    let before = previous_line.trim_end().trim_end_matches('\\');
    // Frameworks mark such values with a prefix, as in `base64:`.
    let start = before.rsplit(['=', ':']).next().filter(|start| start.chars().all(is_digit));
    let is_hexadecimal = |text: &&str| text.len() >= KEY_CHARS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let digits_before = start.filter(|start| !is_hexadecimal(start)).map_or(0, str::len);
    let completes_value = (digits_before + line.len()).is_multiple_of(4)
        && (digits_before >= WRAPPED_CHARS || before.ends_with('=') && line.len() >= KEY_CHARS / 2)
        && (has_both_cases || (is_one_word || line.len() <= 4) && digits_before > 0);
    let is_whole_value = line.len() >= KEY_CHARS
        && line.len().is_multiple_of(4)
        && is_one_word
        && (has_both_cases || has(u8::is_ascii_digit));
    padding > 1 || completes_value || is_whole_value
}

/// A `#` after a blank starts a comment.
fn without_comment(line: &str) -> &str {
    let mut starts = line.match_indices('#').filter_map(|(at, _)| line.get(..at));
    starts.find(|before| before.ends_with(BLANKS)).unwrap_or(line)
}

fn unquoted<'a>(name: &str, text: &'a str, is_exported: bool) -> Parsed<'a, Zeroizing<String>> {
    let (line, next_line) = split_line(text);
    let value = without_comment(line).trim_matches(BLANKS);
    if value.split('$').skip(1).any(starts_expansion) || value.contains("$$") {
        return Err(EXPANSION);
    }
    let is_invisible = |c: char| c.is_whitespace() || escape::line(&c.to_string()) != c.to_string();
    if value.starts_with(is_invisible) || value.split('#').any(|part| part.ends_with(is_invisible)) {
        return Err("has a no-break space or an invisible character beside its value: remove it, or quote the value");
    }
    if value.starts_with(OTHER_QUOTES) {
        return Err("starts its value with a backtick or a typographic quote: use single quotes");
    }
    // Without `export`, a value that starts with a pair is a connection string, such as `host=db user=shop`.
    let mut words = value.split(BLANKS);
    let is_pairs = words.next().is_some_and(|first| first.trim_end_matches('=').contains('=')) && !is_exported;
    // Nor is `level` in `OPTS=--opt level=3` a variable.
    let expects_lower_case = name.contains(char::is_lowercase) && !value.starts_with('-');
    let is_variable =
        |other: &str| is_name(other) && (is_exported || expects_lower_case || !other.contains(char::is_lowercase));
    if !is_pairs && words.any(|word| word.split_once('=').is_some_and(|(name, _)| is_variable(name))) {
        return Err("seems to set several variables: give each its own line, or put the value in quotes");
    }
    Ok((Zeroizing::new(value.to_owned()), next_line))
}

/// `text` follows the opening quote. Only double quotes have escapes.
fn quoted(text: &str, quote: char) -> Parsed<'_, Zeroizing<String>> {
    const UNCLOSED: &str = "has a quote that is never closed";
    let mut value = Zeroizing::new(String::new());
    let mut rest = text.chars();
    loop {
        value.push(match (rest.next().ok_or(UNCLOSED)?, quote) {
            (next, _) if next == quote => break,
            ('$', '"') if starts_expansion(rest.as_str()) => return Err(EXPANSION),
            ('\\', '"') => match rest.next().ok_or(UNCLOSED)? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                literal @ ('\\' | '"' | '$') => literal,
                _ => return Err("has an unknown escape: double the backslash, or use single quotes"),
            },
            (next, _) => next,
        });
    }
    let (trailing, next_line) = split_line(rest.as_str());
    if is_blank_or_comment(trailing) { Ok((value, next_line)) } else { Err("has text after its closing quote") }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::time::{Duration, Instant};

    use base64::Engine as _;
    use base64::engine::general_purpose::{STANDARD, URL_SAFE};
    use rand_chacha::ChaCha20Rng;
    use rand_core::{RngCore as _, SeedableRng as _};

    use super::*;

    #[test]
    fn values_are_read_exactly() {
        for (text, expected) in [
            ("A=b", "b"),
            ("# note\n\n  export\tA = b c  # note\n", "b c"),
            ("A=", ""),
            ("A= # note", ""),
            ("A=#b#c==", "#b#c=="),
            (r"A=C:\new 5$", r"C:\new 5$"),
            (r#"A={"b": "c"}"#, r#"{"b": "c"}"#),
            (r#"A=' $b \n # " ' # note"#, r#" $b \n # " "#),
            (r#"A="\n\\ \" \$b 5$""#, "\n\\ \" $b 5$"),
            ("A=host=db user=shop", "host=db user=shop"),
            ("A=--opt level=3", "--opt level=3"),
            ("A=a\u{a0}b", "a\u{a0}b"),
            ("A='one\n# two\nB=c'\n", "one\n# two\nB=c"),
        ] {
            let read: Vec<_> =
                parse(text).unwrap().into_iter().map(|(name, one)| (name, one.value.to_string())).collect();
            assert_eq!(read, [("A", expected.to_owned())], "{text}");
        }
    }

    #[test]
    fn no_part_of_a_wrapped_value_becomes_a_name() {
        let mut random = ChaCha20Rng::seed_from_u64(1);
        for length in (16..=100).filter(|length| length % 3 != 0) {
            let mut bytes = vec![0; length];
            random.fill_bytes(&mut bytes);
            for (start, engine) in [("SESSION_KEY=", STANDARD), ("export APP_KEY=base64:", STANDARD), ("K=", URL_SAFE)]
            {
                let line = format!("{start}{}", engine.encode(&bytes));
                for column in [start.len(), 60, 64, 72, 76, 78, 80, start.len() + 64] {
                    let Some((first, second)) = line.split_at_checked(column) else { continue };
                    let names = parse(&format!("{first}\n{second}\n")).map(|variables| variables.len());
                    assert!(second.is_empty() || names.is_err(), "{first}\n{second}");
                }
            }
        }
    }

    #[test]
    fn empty_variables_are_not_taken_for_base64() {
        let text =
            format!("USER=root\nPASSWORD=\nFOO=\nSMTP_PASSWORD_2=\napiKeys=\nTOKEN={}\nAPI_KEY=", "a".repeat(64));
        assert_eq!(parse(&text).unwrap().len(), 7);
        assert_eq!(parse("javaOpts=-Xmx1g mode=fast").unwrap().len(), 1);
        assert_eq!(parse(&format!("TOKEN={}\nDSN=", "5f".repeat(16))).unwrap().len(), 2);
        assert!(parse("KEY=\nabcdEFGHijklMNOPqrstUVW1xyz= # session").is_err());
    }

    #[test]
    fn blank_lines_are_counted_in_linear_time() {
        let text = format!("{}A=b\n", "\n".repeat(1_000_000));
        let start = Instant::now();
        assert_eq!(parse(&text).unwrap().remove("A").unwrap().line, 1_000_001);
        assert!(start.elapsed() < Duration::from_secs(5));
    }

    #[test]
    fn an_ambiguous_line_is_named_and_not_shown() {
        for (line, problem) in [
            ("hunter2", "is not NAME=VALUE"),
            ("hunter2+x==", "has an invalid name"),
            ("B=$hunter2", "expand"),
            ("B=hunter2$$", "expand"),
            (r#"B="${hunter2}""#, "expand"),
            (r#"B="\hunter2""#, "unknown escape"),
            ("B='hunter2", "never closed"),
            ("B='a'hunter2", "after its closing quote"),
            ("B=`hunter2`", "backtick"),
            ("B=„hunter2“", "typographic quote"),
            ("B=\u{a0}\"hunter2\"", "no-break space"),
            ("B=hunter2\u{200b}", "invisible character"),
            ("B=hunter2\u{a0}# note", "no-break space"),
            ("export B=1 D=hunter2", "several variables"),
            ("export B=a=1 D=hunter2", "several variables"),
            ("B=1; D=hunter2", "several variables"),
            ("b=1 d=hunter2", "several variables"),
            ("B=\"encrypted:BDqhunter2\"", "still encrypted"),
            ("B=ENC[AES256_GCM,data:hunter2,type:str]", "still encrypted"),
            ("hunter2==", "base64"),
            ("A=hunter2", "lines 1 and 3"),
        ] {
            let error = parse(&format!("A='\n'\n{line}\nC=d\n")).err().unwrap();
            assert!(error.contains(problem) && error.contains(" 3 ") && !error.contains("hunter2"), "{error}");
        }
    }

    /// Each value that is read can be written in double quotes, and is then read as the same.
    #[test]
    fn fuzz_dotenv() {
        let seeds =
            ["# note\nexport A = b c # note\nB='one\ntwo'\n", "C=\"\\n\\$d\"\nKEY=base64:c2VjcmV0IHZhbHVlcw==\nD=\n"];
        symbolon_fuzz::run_text(seeds, |text| {
            let Ok(variables) = parse(text) else { return false };
            for (name, Variable { line, value }) in variables {
                assert!(text.split('\n').nth(line - 1).unwrap().contains(name));
                let quoted = format!("A=\"{}\"", value.replace('\\', r"\\").replace('"', "\\\"").replace('$', r"\$"));
                assert_eq!(parse(&quoted).unwrap().remove("A").unwrap().value, value);
            }
            true
        });
    }
}
