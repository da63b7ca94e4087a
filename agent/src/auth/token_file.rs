//! Token files: one token on each line.
//!
//! A token has no fixed form, so the lines of another file are recognised by what they are. They must not become tokens: many are
//! the same everywhere. A generated password may resemble such a line by chance, and is accepted. No message repeats a line.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use symbolon_files::config::address;
use symbolon_files::secret::{IDENTITY_MARK, SEALED_IDENTITY_MARK, is_anchored};
use zeroize::Zeroizing;

/// How the lines of other files start, and what they are.
const PREFIXES: [(&str, &str); 13] = [
    (IDENTITY_MARK, "the header of an identity file"),
    (SEALED_IDENTITY_MARK, "the header of an identity file"),
    ("symbolon-genesis-v", "the header of a genesis file"),
    ("symbolon-ticket-v", "the header of a join ticket"),
    ("symbolon-node:", "a node's enrolment line"),
    ("symbolon-strict-node", "a public key"),
    ("opening ", "a public key"),
    (symbolon_client::wrapped::PREFIX, "a ciphertext"),
    ("vault:v", "a ciphertext"),
    ("-----", "part of a PEM file"),
    ("AGE-SECRET-KEY-", "an age identity"),
    ("AGE-PLUGIN-", "an age identity"),
    ("whsec_", "a webhook secret"),
];
/// The length of the shortest age recipient.
const AGE_RECIPIENT_BYTES: usize = 62;
/// How the names of settings that hold a credential end.
const CREDENTIAL_NAMES: [&str; 4] = ["token", "secret", "password", "key"];
/// The least length of a variable's name. A shorter run of capitals is too likely at the start of a password.
const VARIABLE_BYTES: usize = 4;
const PASSWORD_BYTES: usize = 12;
/// How many bytes at the end of a text decide whether it is random, so that a prefix does not count.
const RANDOM_BYTES: usize = 20;
/// Random base64 has 12 capitals and digits in `RANDOM_BYTES` on average. A name in camel case has one for each word.
const RANDOM_CAPITALS_AND_DIGITS: usize = 5;
/// Where PEM and MIME wrap base64.
const BASE64_LINE_BYTES: [usize; 2] = [64, 76];
const WRAPPED: &str = "the end of wrapped base64; write a token on one line";
const SETTING: &str = "a setting; write a token without a name";
/// The length below which a token can be guessed.
pub(super) const SHORT_TOKEN: usize = 16;

/// A line that is accepted as a token.
#[cfg_attr(test, derive(Debug, PartialEq))]
pub(super) struct Token<'a> {
    pub(super) line: usize,
    pub(super) text: &'a str,
    /// What else the line may be, for a warning.
    pub(super) resembles: Option<&'static str>,
}

pub(super) fn parse(text: &str) -> Result<Vec<Token<'_>>, String> {
    let mut tokens: Vec<_> =
        numbered_lines(text).map(|(line, text)| Token { line, text, resembles: resemblance(text) }).collect();
    let refuse =
        |token: &Token<'_>, kind: &str| Err(format!("line {} is not a token: it looks like {kind}", token.line));
    for token in &tokens {
        if let Some(kind) = other_content(token.text).or_else(|| token.resembles.filter(|_| !is_password(token.text))) {
            return refuse(token, kind);
        }
    }
    let mut previous: Option<(usize, &str)> = None;
    for token in &mut tokens {
        if previous.is_some_and(|(line, text)| line + 1 == token.line && is_wrapped_base64(text, token.text)) {
            if token.text.len() < SHORT_TOKEN {
                return refuse(token, WRAPPED);
            }
            token.resembles = Some(WRAPPED);
        }
        previous = Some((token.line, token.text));
    }
    match tokens.as_slice() {
        [] => Err("it has no token".to_owned()),
        [first, _, ..] if ["token", "tokens"].iter().any(|heading| first.text.eq_ignore_ascii_case(heading)) => {
            refuse(first, "a heading; start a comment with `#`")
        }
        // If every line resembles the same thing, that is not a coincidence.
        [first @ Token { resembles: Some(kind), .. }, _, ..]
            if tokens.iter().all(|token| token.resembles == first.resembles) =>
        {
            refuse(first, kind)
        }
        _ => Ok(tokens),
    }
}

/// What a line evidently is, if it is not a token.
fn other_content(line: &str) -> Option<&'static str> {
    let starts = |prefixes: &[&str]| prefixes.iter().any(|prefix| line.starts_with(prefix));
    let is_enclosed = |open: char, close: char| line.starts_with(open) && line.ends_with(close);
    if let Some((_, kind)) = PREFIXES.into_iter().find(|(prefix, _)| line.starts_with(prefix)) {
        return Some(kind);
    }
    Some(match line {
        _ if is_placeholder(line) => "a placeholder or a missing value",
        "{" | "[" | "{}" | "[]" => "JSON",
        _ if starts(&["{\"", "{'", "[\"", "['", "[{"]) && line.ends_with(['}', ']', '{', '[', ',']) => "JSON",
        _ if is_enclosed('[', ']') => "a section header",
        _ if is_enclosed('<', '>') => "markup or a placeholder",
        _ if is_enclosed('"', '"') || is_enclosed('\'', '\'') => "quoted text; write a token without quotes",
        _ if setting_name(line).is_some_and(is_evident_name) => SETTING,
        _ if !line.bytes().all(|byte| byte.is_ascii_graphic()) => "text; a token is printable ASCII without spaces",
        _ if !line.bytes().any(|byte| byte.is_ascii_alphanumeric()) => "punctuation",
        _ if line.contains("://") => "an address",
        _ if starts(&["/"]) && is_anchored(Path::new(line)) => "a path",
        _ if starts(&["age1"]) && line.len() >= AGE_RECIPIENT_BYTES && is_name(line, char::is_ascii_lowercase) => {
            "an age recipient"
        }
        _ => return None,
    })
}

/// What a line has the form of, although a password may have that form too.
fn resemblance(line: &str) -> Option<&'static str> {
    let is_list =
        line.contains([',', ';']) && line.chars().all(|c| c.is_ascii_alphanumeric() || ",;\"-._+/=@".contains(c));
    Some(match line {
        _ if setting_name(line).is_some() => SETTING,
        _ if address(line).is_ok() => "an address",
        _ if ["./", "../", "~/"].iter().any(|prefix| line.starts_with(prefix)) => "a path",
        // Columns end with a colon in files such as /etc/passwd.
        _ if is_list || line.contains(":/") => "a list or a table; write one token on each line",
        _ => return None,
    })
}

/// Whether two lines are the end of base64 text that was wrapped, as `openssl` and `base64` do. Each would be a token by itself.
fn is_wrapped_base64(line: &str, next: &str) -> bool {
    BASE64_LINE_BYTES.contains(&line.len())
        && next.len() < line.len()
        && !line.bytes().all(|byte| byte.is_ascii_hexdigit())
        && STANDARD.decode(Zeroizing::new([line, next].concat())).map(Zeroizing::new).is_ok()
}

/// Whether a line has the mix of characters that password generators produce.
fn is_password(line: &str) -> bool {
    let has_symbol = line.contains(|c: char| "!#$%&()*<>?^`{|}".contains(c));
    // The capitals of a name such as `logLevel` are no evidence.
    let is_word = |name: &&str| {
        name.chars().all(|c| c.is_ascii_alphabetic() || matches!(c, '_' | '-' | '.'))
            || (name.len() >= RANDOM_BYTES && is_name(name, char::is_ascii_alphabetic) && !ends_randomly(name))
    };
    let value = line.split_once('=').filter(|(name, _)| is_word(name) && !has_symbol).map_or(line, |(_, value)| value);
    line.len() >= PASSWORD_BYTES
        && value.contains(|c: char| c.is_ascii_lowercase())
        && value.contains(|c: char| c.is_ascii_uppercase())
        && (has_symbol || line.contains(|c: char| c.is_ascii_digit()))
}

/// What a template or a failed command leaves in place of a secret.
pub(super) fn is_placeholder(value: &str) -> bool {
    let is_enclosed = |(open, close): (&str, &str)| value.starts_with(open) && value.ends_with(close);
    matches!(value, "null" | "nil" | "None" | "undefined")
        || [("${", "}"), ("$(", ")"), ("{{", "}}"), ("%", "%")].into_iter().any(is_enclosed)
        || value.strip_prefix('$').is_some_and(|name| is_name(name, char::is_ascii_uppercase))
}

/// The name in `NAME=VALUE`, `NAME=` or `NAME:`.
fn setting_name(line: &str) -> Option<&str> {
    let (name, value) = line.split_once('=').or_else(|| Some((line.strip_suffix(':')?, "")))?;
    let is_padding = line.ends_with('=') && value.bytes().all(|byte| byte == b'=') && is_encoded(name, value.len() + 1);
    Some(name.trim_end()).filter(|name| is_name(name, char::is_ascii_alphabetic) && !is_padding)
}

/// Whether text before `padding` equals signs is base64 or base32, possibly after a prefix, rather than an empty setting's name.
fn is_encoded(text: &str, padding: usize) -> bool {
    let is_one_case = is_name(text, char::is_ascii_uppercase) || is_name(text, char::is_ascii_lowercase);
    let is_aligned = (text.len() + padding).is_multiple_of(4);
    let is_evident_setting = (is_one_case && text.contains('_')) || text.contains('.') || is_credential(text);
    (!is_one_case && ends_randomly(text)) || (is_aligned && !is_evident_setting)
}

fn ends_randomly(text: &str) -> bool {
    let Some(end) = text.as_bytes().last_chunk::<RANDOM_BYTES>() else { return false };
    let capitals_and_digits = end.iter().filter(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit()).count();
    // A word ends in lower case: `Key`, but not `keY`.
    let ends_with_word = is_credential(text) && text.ends_with(|c: char| c.is_ascii_lowercase());
    capitals_and_digits >= RANDOM_CAPITALS_AND_DIGITS && text.contains(|c: char| c.is_ascii_digit()) && !ends_with_word
}

/// Whether a setting's name is that of an environment variable or of a credential.
fn is_evident_name(name: &str) -> bool {
    (name.len() >= VARIABLE_BYTES && is_name(name, char::is_ascii_uppercase)) || is_credential(name)
}

fn is_credential(name: &str) -> bool {
    let lowercase = Zeroizing::new(name.to_ascii_lowercase());
    CREDENTIAL_NAMES.iter().any(|word| lowercase.ends_with(word))
}

fn is_name(text: &str, is_letter: fn(&char) -> bool) -> bool {
    text.starts_with(|c: char| is_letter(&c) || c == '_')
        && text.chars().all(|c| is_letter(&c) || c.is_ascii_digit() || matches!(c, '_' | '-' | '.'))
}

/// The lines that are neither blank nor comments, trimmed, each with its number.
pub(super) fn numbered_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use sha2::{Digest as _, Sha256};

    use super::*;

    fn plain(line: usize, text: &str) -> Token<'_> {
        Token { line, text, resembles: None }
    }

    #[test]
    fn a_token_file_has_one_token_on_each_line() {
        assert_eq!(parse("# old\r\n s.one \r\n\r\ntwo").unwrap(), [plain(2, "s.one"), plain(4, "two")]);
        assert_eq!(parse("\n# none\n").unwrap_err(), "it has no token");
        assert!(parse("Tokens\none").unwrap_err().starts_with("line 1 is not a token: it looks like a heading"));
    }

    #[test]
    fn tokens_of_every_usual_form_are_accepted() {
        for token in [
            "9d61".repeat(16).as_str(),
            "hvs.CAESIJ_x-7Qm0aLk3GhUKE2h2cy4",
            "ya29.a0AfH6-SMB_x",
            "q0Zp+7w/Lk3u9XvB1n5T8g==",
            "/0Zp+7w/Lk3u9XvB1n5T8gQ=",
            "q0Zp-7w_Lk3u9XvB1n5T8gQ=",
            "prod-q0Zp-7w_Lk3u9XvB1n5T8gQ=",
            "prod.q0Zp-7w_Lk3u9XvB1n5TkeY=",
            "MFRGGZDFMZTWQ2LKNM======",
            "eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJhIn0.c2ln_-",
            "3f2504e0-4f89-41d3-9a0c-0305e82c3301",
            "{3F2504E0-4F89-41D3-9A0C-0305E82C3301}",
            "shop:Zp7wLk3u9XvB1n5T",
            "k9$F=x{2,\"q!Lm#4;Tz]",
            "symbolon-test-token",
            "age1Zp7wLk3u9XvB1n5T",
            "root",
        ] {
            assert_eq!(parse(token), Ok(vec![plain(1, token)]));
        }
    }

    #[test]
    fn a_password_that_resembles_another_line_is_accepted() {
        for (password, kind) in [
            ("Aeng3ohp=ei4ahTh", "a setting"),
            ("ohth=ae3QuohSh7e", "a setting"),
            ("Xq=v&TmLp#rKw!zd", "a setting"),
            ("Aeng3ohpei4ahTh:", "a setting"),
            ("Aeng3ohpei4ahT=", "a setting"),
            ("Aeng3ohp,ei4ahTh", "a list"),
            ("Aeng3ohp;ei4ahTh", "a list"),
            ("Aeng3ohpeiahTh:4", "an address"),
            ("./ng3ohpei4ahTh8", "a path"),
        ] {
            let tokens = parse(password).unwrap();
            assert!(
                matches!(tokens[..], [Token { resembles: Some(found), .. }] if found.starts_with(kind)),
                "{tokens:?}"
            );
        }
    }

    #[test]
    fn a_short_end_of_wrapped_base64_is_refused_and_a_long_one_draws_a_warning() {
        for width in BASE64_LINE_BYTES {
            let line = "q0Z+".repeat(width / 4);
            let problem = parse(&format!("{line}\nXvA=\n")).unwrap_err();
            assert_eq!(problem, format!("line 2 is not a token: it looks like {WRAPPED}"));
            assert_eq!(parse(&format!("{line}\nq0Zp+7w/Lk3u9XvB1n5T8g==")).unwrap().remove(1).resembles, Some(WRAPPED));
            assert_eq!(parse(&format!("{line}\n\nroot")).unwrap().remove(1), plain(3, "root"));
        }
        assert_eq!(parse(&format!("{}\nroot", "9d61".repeat(16))).unwrap().remove(1), plain(2, "root"));
    }

    #[test]
    fn hardly_any_random_password_is_refused() {
        let password = |seed: u32| -> String {
            Sha256::digest(seed.to_be_bytes()).iter().take(20).map(|byte| char::from(b'!' + byte % 94)).collect()
        };
        let refused = (0..10_000).map(password).filter(|one| !one.starts_with('#') && parse(one).is_err()).count();
        assert!(refused <= 20, "{refused}");
    }

    #[test]
    fn a_file_whose_lines_all_resemble_the_same_thing_is_refused() {
        for file in ["Name,Address1\nAnn,Zp7wLk3u9XvB", "logFile=/var/log/app1\nvaultAuth=Zp7wLk3u9XvB"] {
            assert!(parse(file).unwrap_err().starts_with("line 1 is not a token"), "{file}");
        }
        assert_eq!(parse("Aeng3ohp=ei4ahTh\nAeng3ohp,ei4ahTh").unwrap().len(), 2);
    }

    #[test]
    fn a_line_of_another_file_is_refused_and_not_repeated() {
        for (line, kind) in [
            ("symbolon-identity-v1", "identity file"),
            ("symbolon-sealed-identity-v1", "identity file"),
            ("symbolon-identity-v2", "identity file"),
            ("symbolon-sealed-identity-v2", "identity file"),
            ("symbolon-strict-node1:hunter2", "public key"),
            ("opening hunter2", "public key"),
            ("symbolon-genesis-v1:hunter2", "genesis file"),
            ("symbolon-ticket-v1", "join ticket"),
            ("symbolon:v1:hunter2", "ciphertext"),
            ("-----BEGIN PRIVATE KEY-----", "PEM"),
            ("AGE-SECRET-KEY-1HUNTER2", "age identity"),
            (format!("age1{}", "q".repeat(58)).as_str(), "age recipient"),
            ("VAULT_ADDR=http://127.0.0.1:8200", "setting"),
            ("VAULT_TOKEN=hunter2==", "setting"),
            ("VAULT_TOKEN=", "setting"),
            ("TOKEN=", "setting"),
            ("api_key=", "setting"),
            ("api-key=", "setting"),
            ("KEY=", "setting"),
            ("accessToken=", "setting"),
            ("vault.token=", "setting"),
            ("s3.endpoint=", "setting"),
            ("app.oauth2.client.secret=", "setting"),
            ("productionVaultAccessToken=", "setting"),
            ("oauth2ClientAccessToken=", "setting"),
            ("s3ClientAPIAccessToken=", "setting"),
            ("oauth2ClientRedirectHosts=", "setting"),
            ("logLevel=debug", "setting"),
            ("apiVersion=v1", "setting"),
            ("maxConnections=100", "setting"),
            ("DB=postgres:5432", "setting"),
            ("DATABASE=Hunter2Zp7wLk3u", "setting"),
            ("apiToken=Hunter2Zp7wLk3u", "setting"),
            ("root:x:0:0:root:/root:/bin/sh", "table"),
            ("ann@example.org,hunter2", "table"),
            ("symbolon-node:hunter2", "enrolment"),
            ("vault.token=\"hunter2\"", "setting"),
            ("token = 'hunter2'", "setting"),
            ("auth:", "setting"),
            ("export TOKEN=hunter2", "without spaces"),
            ("hunter2\u{200b}", "printable ASCII"),
            ("{", "JSON"),
            (r#"{"token":"hunter2"}"#, "JSON"),
            (r#"["hunter2"]"#, "JSON"),
            ("[default]", "section"),
            ("[[client]]", "section"),
            ("<token>hunter2</token>", "markup"),
            ("\"hunter2\"", "quoted"),
            ("---", "punctuation"),
            ("https://hunter2.example", "address"),
            ("127.0.0.1:8200", "address"),
            ("/etc/hunter2", "path"),
            ("name,token", "table"),
            ("hunter2;", "table"),
            ("${VAULT_TOKEN}", "placeholder"),
            ("$VAULT_TOKEN", "placeholder"),
            ("null", "missing value"),
        ] {
            let problem = parse(&format!("# tokens\nhvs.first\n{line}\n")).unwrap_err();
            assert!(problem.starts_with("line 3 is not a token: ") && problem.contains(kind), "{line}: {problem}");
            assert!(!problem.to_lowercase().contains("hunter2"), "{problem}");
        }
    }
}
