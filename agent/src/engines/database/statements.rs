//! The SQL statements of roles and connections, and Vault's templates in them.

use postgres_protocol::escape::{escape_identifier, escape_literal};
use symbolon_files::escape::excerpt;
use symbolon_protocol::date::rfc3339;

use crate::engines::error::{Result, bad};

const NAMES: [&str; 2] = ["{{name}}", "{{username}}"];
const PASSWORD: &str = "{{password}}";
const EXPIRATION: &str = "{{expiration}}";

/// A parameter that holds statements.
pub(super) struct Kind {
    parameter: &'static str,
    /// The templates that are filled in beside [`NAMES`].
    templates: &'static [&'static str],
}

pub(super) const CREATION: Kind = Kind { parameter: "creation_statements", templates: &[PASSWORD, EXPIRATION] };
pub(super) const RENEWAL: Kind = Kind { parameter: "renew_statements", templates: &[EXPIRATION] };
pub(super) const REVOCATION: Kind = Kind { parameter: "revocation_statements", templates: &[] };
pub(super) const ROTATION: Kind = Kind { parameter: "root_rotation_statements", templates: &[PASSWORD] };

impl Kind {
    fn filled(&self) -> impl Iterator<Item = &'static str> {
        NAMES.into_iter().chain(self.templates.iter().copied())
    }

    /// Refuses what looks like a template, and would reach the server as it is.
    pub(super) fn check(&self, statements: &[String]) -> Result<()> {
        self.check_password(statements)?;
        let mut unfilled = statements.iter().flat_map(|sql| templates(sql));
        match unfilled.find(|template| self.filled().all(|filled| filled != *template)) {
            Some(template) => self.refuse(template),
            None => Ok(()),
        }
    }

    /// Refuses statements that would set a mistyped template as the password, which anybody could guess. Stored ones
    /// get this check at each use.
    pub(super) fn check_password(&self, statements: &[String]) -> Result<()> {
        if !self.templates.contains(&PASSWORD) {
            return Ok(());
        }
        for sql in statements {
            let words = Vec::from_iter(sql.split('\'').map(str::trim));
            let after_keyword = words.windows(2).filter_map(|pair| match pair {
                [before, literal] if before.to_ascii_lowercase().ends_with("password") => Some(*literal),
                _ => None,
            });
            let is_mistyped = |text: &&str| {
                text.contains(['{', '}']) && text.to_ascii_lowercase().contains("password") && !text.contains(PASSWORD)
            };
            if let Some(template) = templates(sql).chain(after_keyword).find(is_mistyped) {
                return self.refuse(template);
            }
        }
        Ok(())
    }

    fn refuse(&self, template: &str) -> Result<()> {
        let parameter = self.parameter;
        let filled = Vec::from_iter(self.filled()).join(", ");
        bad(format!("`{parameter}` have {}, which would not be filled in: write exactly {filled}", excerpt(template)))
    }
}

/// Refuses statements that end the transaction, and so release its lock, before they have set the password.
pub(super) fn check_rotation_stays_locked(statements: &[String]) -> Result<()> {
    let all = statements.join(";").to_ascii_lowercase();
    let before = all.rsplit_once(PASSWORD).map_or("", |(before, _)| before);
    let mut commands = before.split(';').filter_map(|sql| sql.split_whitespace().next());
    if commands.any(|command| matches!(command, "commit" | "rollback" | "abort")) {
        return bad("`root_rotation_statements` must not end the transaction before they have set the password");
    }
    Ok(())
}

/// The words in double braces. PostgreSQL's nested arrays and JSON have such braces too, around other things.
fn templates(sql: &str) -> impl Iterator<Item = &str> {
    sql.match_indices("{{").filter_map(|(start, _)| {
        let rest = sql.get(start..)?;
        // Stopping at the next brace keeps the search linear.
        let inner = rest.get(2..)?.split(['{', '}']).next()?;
        let template = rest.get(..inner.len() + 4).filter(|template| template.ends_with("}}"))?;
        let starts_with_word = inner.trim_start_matches([' ', '\t', '.', '-']).starts_with(char::is_alphabetic);
        (starts_with_word && !inner.contains(',')).then_some(template)
    })
}

/// Fills in the templates, and joins the statements.
pub(super) fn render(statements: &[String], name: &str, password: Option<&str>, expires_ms: Option<u64>) -> String {
    let identifier = escape_identifier(name);
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    let bare = if is_plain { name } else { &identifier };
    let mut values = Vec::new();
    for template in NAMES {
        values.extend([
            (format!("\"{template}\""), identifier.clone()),
            (format!("'{template}'"), escape_literal(name)),
            (template.to_owned(), bare.to_owned()),
        ]);
    }
    let password = password.map(|password| (PASSWORD, password.to_owned()));
    for (template, value) in password.into_iter().chain(expires_ms.map(|ms| (EXPIRATION, expiration(ms)))) {
        values.extend([(format!("'{template}'"), escape_literal(&value)), (template.to_owned(), value)]);
    }
    // A statement may end in a comment.
    values.iter().fold(statements.join("\n;"), |sql, (template, value)| sql.replace(template, value)) + "\n"
}

pub(super) fn expiration(expires_ms: u64) -> String {
    rfc3339(expires_ms.div_ceil(1000).saturating_mul(1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_quoted() {
        let statements = [r#"ALTER ROLE "{{name}}" PASSWORD '{{password}}' -- {{username}}"#, "SELECT '{{name}}'"];
        assert_eq!(
            render(&statements.map(str::to_owned), r#"a"b'c"#, Some("hunter2"), None),
            "ALTER ROLE \"a\"\"b'c\" PASSWORD 'hunter2' -- \"a\"\"b'c\"\n;SELECT 'a\"b''c'\n"
        );
    }

    #[test]
    fn a_rotation_may_commit_only_after_its_password() {
        let passes = |sql: [&str; 2]| check_rotation_stays_locked(&sql.map(str::to_owned)).is_ok();
        let alter = "BEGIN; ALTER ROLE a PASSWORD '{{password}}'";
        assert!(passes([alter, "COMMIT"]) && !passes(["SELECT 1;\n Commit", alter]));
    }

    #[test]
    fn only_what_looks_like_a_template_is_refused() {
        let passes = |kind: &Kind, sql: &str| kind.check(&[sql.to_owned()]).is_ok();
        for sql in [
            "ROLE {{name}} {{username}} PASSWORD '{{password}}' UNTIL '{{expiration}}'",
            r#"SELECT '{{1}}', '{{a,b},{c,d}}', '{{a},{b}}', '{{"a"}}', '{"a": {"b": 1}}' #> '{password}', '{{é"#,
            "EXECUTE format('ALTER ROLE %I PASSWORD %L', '{{name}}', '{{password}}')",
            "EXECUTE 'ALTER ROLE x PASSWORD ''{{password}}'''",
        ] {
            assert!(passes(&CREATION, sql), "{sql}");
        }
        for sql in ["{{ name }}", "{{.Username}}", "{{Expiration}}", "{{name | quote}}", "'{{ password }}'"] {
            assert!(!passes(&CREATION, sql), "{sql}");
        }
        for literal in ["{password}", "{{password}", "${PASSWORD}", "{{pass}}"] {
            assert!(!passes(&ROTATION, &format!("ALTER ROLE a PASSWORD '{literal}'")), "{literal}");
        }
        assert!(!passes(&RENEWAL, PASSWORD) && !passes(&REVOCATION, EXPIRATION) && !passes(&ROTATION, EXPIRATION));
    }
}
