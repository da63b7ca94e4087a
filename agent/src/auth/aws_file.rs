//! AWS credentials files, in the format of `~/.aws/credentials`. No error repeats a value.

use std::collections::BTreeMap;

use ini::{Ini, ParseOption};
use zeroize::Zeroizing;

use super::token_file::{is_placeholder, numbered_lines};

const ID: &str = "aws_access_key_id";
const SECRET: &str = "aws_secret_access_key";
const SESSION_TOKEN: &str = "aws_session_token";
const ACCOUNT: &str = "aws_account_id";
const DEFAULT_ACCOUNT: &str = "000000000000";

/// One profile of an AWS credentials file.
pub(crate) struct AccessKey {
    pub(crate) credentials: aws_credential_types::Credentials,
    account: Option<String>,
}

impl AccessKey {
    /// The account in ARNs.
    pub(crate) fn account(&self) -> &str {
        self.account.as_deref().unwrap_or(DEFAULT_ACCOUNT)
    }

    /// Combines two profiles with the same access key id, unless they contradict each other.
    pub(super) fn merge(self, other: Self) -> Option<Self> {
        let accounts_agree = self.account.as_ref().zip(other.account.as_ref()).is_none_or(|(one, other)| one == other);
        (self.credentials == other.credentials && accounts_agree)
            .then(|| Self { credentials: self.credentials, account: self.account.or(other.account) })
    }
}

/// The settings that the agent reads, each with its line number.
type Profile = BTreeMap<&'static str, (usize, Zeroizing<String>)>;

/// The access keys, each with the line number of its id. Profiles without one, such as those that assume a role, are
/// skipped.
pub(super) fn parse(text: &str) -> Result<Vec<(usize, AccessKey)>, String> {
    let keys =
        profiles(text)?.iter().filter_map(|profile| access_key(profile).transpose()).collect::<Result<Vec<_>, _>>()?;
    if keys.is_empty() { Err(format!("no profile has an `{ID}`")) } else { Ok(keys) }
}

/// Parses the profiles line by line, because the parser keeps no line numbers, and takes a line without `=` for the
/// start of the next name.
fn profiles(text: &str) -> Result<Vec<Profile>, String> {
    let mut profiles = Vec::new();
    let mut profile = Profile::new();
    for (number, line) in numbered_lines(text) {
        let options = ParseOption { enabled_quote: false, enabled_escape: false, ..ParseOption::default() };
        // The parser's message may quote a secret.
        let parsed = Ini::load_from_str_opt(line, options)
            .map_err(|_| format!("line {number} is neither `[PROFILE]` nor `NAME = VALUE`"))?;
        for (section, settings) in &parsed {
            if section.is_some() {
                profiles.push(std::mem::take(&mut profile));
            }
            for (name, value) in settings.iter().filter(|(_, value)| !value.is_empty()) {
                let known = [ID, SECRET, SESSION_TOKEN, ACCOUNT].into_iter().find(|one| one.eq_ignore_ascii_case(name));
                let Some(name) = known else { continue };
                if let Some((first, before)) = profile.insert(name, (number, Zeroizing::new(value.to_owned())))
                    && before.as_str() != value
                {
                    return Err(format!(
                        "line {number} repeats the `{name}` of line {first}: give each access key a profile of its own"
                    ));
                }
            }
        }
    }
    profiles.push(profile);
    Ok(profiles)
}

fn access_key(profile: &Profile) -> Result<Option<(usize, AccessKey)>, String> {
    let ((number, id), (_, secret)) = match (profile.get(ID), profile.get(SECRET)) {
        (Some(id), Some(secret)) => (id, secret),
        (None, None) => return Ok(None),
        (Some((number, _)), None) => return Err(format!("the profile of line {number} has no `{SECRET}`")),
        (None, Some((number, _))) => return Err(format!("the profile of line {number} has no `{ID}`")),
    };
    for (name, (number, value)) in profile {
        let problem = if value.contains(|c: char| c.is_whitespace() || matches!(c, '"' | '\'')) {
            "has a quote or a space: write it bare, and comments on lines of their own"
        } else if is_placeholder(value) {
            "looks like a placeholder or a missing value"
        } else if *name == ID && !value.is_ascii() {
            "must be ASCII"
        } else if *name == ACCOUNT
            && (value.len() != DEFAULT_ACCOUNT.len() || !value.bytes().all(|byte| byte.is_ascii_digit()))
        {
            "must have 12 digits"
        } else {
            continue;
        };
        return Err(format!("line {number}: `{name}` {problem}"));
    }
    let value = |name: &str| profile.get(name).map(|(_, value)| value.as_str().to_owned());
    let credentials =
        aws_credential_types::Credentials::new(id.as_str(), secret.as_str(), value(SESSION_TOKEN), None, "file");
    Ok(Some((*number, AccessKey { credentials, account: value(ACCOUNT) })))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn every_profile_with_an_access_key_counts() {
        let file = "\n[default]\naws_access_key_id=A\naws_secret_access_key = a+/=\n; note\n[role]\nrole_arn = x\n\
            [other]\n  AWS_ACCESS_KEY_ID = B\n  aws_secret_access_key : b\n  aws_account_id = 123456789012\n\
            [other]\naws_access_key_id = C\naws_access_key_id = C\naws_secret_access_key = c\ns3 =\n  x = 1\n  x = 2";
        let keys = parse(file).unwrap();
        let found: Vec<_> =
            keys.iter().map(|(line, key)| (*line, key.credentials.secret_access_key(), key.account())).collect();
        assert_eq!(found, [(3, "a+/=", DEFAULT_ACCOUNT), (9, "b", "123456789012"), (14, "c", DEFAULT_ACCOUNT)]);
    }

    #[test]
    fn profiles_of_one_access_key_are_merged_unless_they_disagree() {
        let key = |secret: &str, account: &str| {
            parse(&format!("{ID} = A\n{SECRET} = {secret}\n{ACCOUNT} = {account}")).unwrap().remove(0).1
        };
        let account = |one: AccessKey, other| one.merge(other).map(|merged| merged.account().to_owned());
        let one = "111111111111";
        let other = "222222222222";
        assert_eq!(account(key("a", ""), key("a", one)).unwrap(), one);
        assert_eq!(account(key("a", one), key("a", "")).unwrap(), one);
        assert_eq!(account(key("a", one), key("a", other)), None);
        assert_eq!(account(key("a", one), key("b", one)), None);
    }

    #[test]
    fn a_mistake_is_named_by_its_line() {
        let start = "[a]\naws_access_key_id = A\n";
        for (rest, cause) in [
            (
                "aws_secret_access_key = a\naws_access_key_id = hunter2",
                "line 4 repeats the `aws_access_key_id` of line 2",
            ),
            (
                "aws_secret_access_key = a\nAWS_SECRET_ACCESS_KEY = hunter2",
                "line 4 repeats the `aws_secret_access_key`",
            ),
            ("aws_session_token = a\naws_session_token = hunter2", "line 4 repeats the `aws_session_token`"),
            ("aws_secret_access_key = a\nhunter2\naws_session_token = b", "line 4 is neither"),
            ("aws_secret_access_key = hunter2 # old", "line 3: `aws_secret_access_key` has a quote or a space"),
            ("aws_secret_access_key = ${hunter2}", "line 3: `aws_secret_access_key` looks like a placeholder"),
            ("aws_secret_access_key = a\naws_account_id = hunter2", "line 4: `aws_account_id` must have 12 digits"),
            (
                "aws_secret_access_key = a\n[b]\naws_access_key_id = \u{ff22}\naws_secret_access_key = b",
                "line 5: `aws_access_key_id` must be ASCII",
            ),
            ("aws_secret_access_key =", "the profile of line 2 has no `aws_secret_access_key`"),
        ] {
            let problem = parse(&format!("{start}{rest}")).err().unwrap();
            assert!(problem.starts_with(cause) && !problem.contains("hunter2"), "{problem}");
        }
        assert_eq!(parse("").err().unwrap(), "no profile has an `aws_access_key_id`");
    }

    /// AWS credentials files and token files.
    #[test]
    fn fuzz_credentials() {
        let seeds = [
            format!(
                "[default]\n{ID} = AKID\n{SECRET} = c2VjcmV0\n{SESSION_TOKEN}=t\n; note\n{ACCOUNT} = {DEFAULT_ACCOUNT}\n"
            ),
            "# note\nhvs.CAESIJ7kq2Zt8xWm\n0123456789abcdef0123456789abcdef\nc2VjcmV0IFZhbHVlIDEyMzQ1Ng==\n".to_owned(),
        ];
        symbolon_fuzz::run_text(seeds, |text| {
            let tokens = crate::auth::token_file::parse(text);
            for token in tokens.iter().flatten() {
                assert!(!token.text.is_empty() && token.text.bytes().all(|byte| byte.is_ascii_graphic()));
            }
            parse(text).is_ok() || tokens.is_ok()
        });
    }
}
