//! Reads libpq's connection strings: a URL, or `KEYWORD=VALUE` pairs.
//!
//! tokio-postgres judges the values of the options that it has. Its own parser refuses all others without naming them.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use percent_encoding::percent_decode_str;
use tokio_postgres::Config;

use super::server::Host;
use crate::engines::error::{Error, Result};

const DEFAULT_PORT: u16 = 5432;
const USERNAME: &str = "{{username}}";
const PASSWORD: &str = "{{password}}";
/// The longest name of an option that an error repeats.
const NAME_BYTES: usize = 40;

/// The options that go to tokio-postgres as they are.
const PASSED_ON: &str = "application_name channel_binding connect_timeout dbname keepalives keepalives_idle \
    keepalives_interval keepalives_retries load_balance_hosts sslnegotiation tcp_user_timeout";
/// Settings of the session, which Vault's driver takes as options.
const OF_SESSION: &str =
    "idle_in_transaction_session_timeout lock_timeout search_path statement_timeout timezone TimeZone";
/// The agent always speaks UTF-8, and has neither Kerberos, compression nor a cache of statements.
const WITHOUT_EFFECT: &str = "binary_parameters client_encoding default_query_exec_mode description_cache_capacity \
    fallback_application_name gssdelegation gsslib krbsrvname prefer_simple_protocol sslcompression statement_cache_capacity";
/// For libpq, an empty value of these is the same as none.
const MAY_BE_EMPTY: &str = "application_name dbname hostaddr options ssl_max_protocol_version ssl_min_protocol_version \
    sslcert sslkey sslpassword sslrootcert sslsni user";

/// Names and values, in the order of the text.
type Pairs = Vec<(String, String)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SslMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

pub(super) struct ConnectionString {
    /// The user, the database and the options of each connection. It has no host and no password.
    pub(super) config: Config,
    pub(super) hosts: Vec<Host>,
    pub(super) ssl_mode: SslMode,
    /// Whether the TLS handshake names the host.
    pub(super) sends_host_name: bool,
    pub(super) wants_standby: bool,
}

fn invalid(problem: &str) -> Error {
    Error::bad(format!("`connection_url` {problem}"))
}

/// A mistyped password may end up in an option's value or name, so only a name that looks like one is repeated.
fn refused(name: &str, problem: &str) -> Error {
    let is_word = name.len() <= NAME_BYTES && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    invalid(&format!("has the option `{}`, {problem}", if is_word { name } else { "(hidden)" }))
}

fn is_among(names: &str, name: &str) -> bool {
    names.split_whitespace().any(|listed| listed == name)
}

/// The value with which a text begins, and the text after it. A backslash escapes any character.
fn keyword_value(text: &str) -> Result<(String, &str)> {
    let (is_quoted, text) = text.strip_prefix('\'').map_or((false, text), |rest| (true, rest));
    let mut characters = text.chars();
    let mut value = String::new();
    loop {
        match characters.next() {
            Some('\\') => value.extend(characters.next()),
            Some('\'') if is_quoted => break,
            Some(blank) if blank.is_whitespace() && !is_quoted => break,
            Some(other) => value.push(other),
            None if is_quoted => return Err(invalid("has an unclosed quote")),
            None => break,
        }
    }
    Ok((value, characters.as_str()))
}

fn keyword_pairs(mut text: &str) -> Result<Pairs> {
    let mut pairs = Pairs::new();
    while !text.trim().is_empty() {
        let is_name = |(name, _): &(&str, &str)| name.trim().chars().all(|c| c.is_alphanumeric() || "_.".contains(c));
        let pair = text.split_once('=').filter(is_name);
        let (name, rest) = pair.ok_or_else(|| invalid("is neither a postgresql:// URL nor KEYWORD=VALUE pairs"))?;
        let value;
        (value, text) = keyword_value(rest.trim_start())?;
        pairs.push((name.trim().to_owned(), value));
    }
    Ok(pairs)
}

/// The name and the port in `NAME:PORT` or `[ADDRESS]:PORT`. The port may be missing.
fn host_and_port(text: &str) -> Result<(&str, &str)> {
    let Some(bracketed) = text.strip_prefix('[') else { return Ok(text.split_once(':').unwrap_or((text, ""))) };
    let parts = bracketed.split_once("]:").or_else(|| Some((bracketed.strip_suffix(']')?, "")));
    parts.ok_or_else(|| invalid("has a malformed IPv6 address"))
}

/// `url` is what follows `://`.
fn url_pairs(url: &str) -> Result<Pairs> {
    let (login, rest) = match url.split_once('@') {
        Some((login, rest)) if !login.contains('/') => (login, rest),
        // For libpq this is a host and a port, but it may be a user and a password with a `/`.
        Some((before, _)) if before.contains(':') && !before.contains('?') => {
            return Err(invalid("must not have a password; in the name of a database, write `@` as %40"));
        }
        _ => ("", url),
    };
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (servers, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) = servers.split(',').map(host_and_port).collect::<Result<_>>()?;
    let hosts = hosts.join(",");
    let ports = ports.join(",");
    let mut pairs = vec![("user", user), ("password", password), ("dbname", database)];
    if !servers.is_empty() {
        pairs.extend([("host", hosts.as_str()), ("port", ports.as_str())]);
    }
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        pairs.push(pair.split_once('=').ok_or_else(|| invalid("has an option without `=`"))?);
    }
    let decode = |text: &str| {
        let decoded = percent_decode_str(text).decode_utf8().map(String::from);
        decoded.map_err(|_| invalid("has a percent-encoding that is not UTF-8"))
    };
    pairs.into_iter().map(|(name, value)| Ok((decode(name)?, decode(value)?))).collect()
}

/// A repeated `host` adds to the list, where libpq would replace it: connections of release 0.4.0 rely on that. So does a repeated
/// `port`, if each host then has one.
///
/// A Unix socket would admit the agent's own user, and `hostaddr` would evade the check of names.
fn hosts(pairs: &Pairs) -> Result<Vec<Host>> {
    let values = |option| pairs.iter().filter(move |(name, _)| name == option).map(|(_, value)| value.as_str());
    let names = Vec::from_iter(values("host").filter(|list| !list.is_empty()).flat_map(|list| list.split(',')));
    let is_socket = |name: &&str| name.is_empty() || name.starts_with(['/', '@']);
    if names.is_empty() || names.iter().any(is_socket) || values("hostaddr").any(|address| !address.is_empty()) {
        return Err(invalid("must name a host, and no socket or hostaddr"));
    }
    let mut ports = Vec::from_iter(values("port").flat_map(|list| list.split(',')));
    if ports.len() != names.len() {
        ports = values("port").next_back().unwrap_or_default().split(',').collect();
    }
    let number = |port: &str| if port.is_empty() { Ok(DEFAULT_PORT) } else { port.trim().parse() };
    let ports: std::result::Result<Vec<u16>, _> = ports.into_iter().map(number).collect();
    let ports = ports.map_err(|_| invalid("has a port that is not a number up to 65535"))?;
    if ports.len() > 1 && ports.len() != names.len() {
        return Err(invalid("must have one port, or one for each host"));
    }
    let host = |(name, port): (&str, u16)| Host { name: name.to_owned(), port };
    Ok(names.into_iter().zip(ports.into_iter().cycle()).map(host).collect())
}

/// Puts a backslash before each backslash and each `special` character.
fn escaped(text: &str, special: char) -> String {
    text.replace('\\', r"\\").replace(special, &format!(r"\{special}"))
}

impl ConnectionString {
    /// `username` takes the place of its template, and may be empty if the text names the user.
    pub(super) fn parse(text: &str, username: &str) -> Result<Self> {
        let url = ["postgresql://", "postgres://"].into_iter().find_map(|scheme| text.trim().strip_prefix(scheme));
        let pairs = url.map_or_else(|| keyword_pairs(text), url_pairs)?;
        if pairs.iter().any(|(name, value)| name == "password" && !value.is_empty() && value != PASSWORD) {
            return Err(invalid("must not have a password: write {{password}} there, and give `password`"));
        }
        let hosts = hosts(&pairs)?;
        // The last value counts.
        let mut options = BTreeMap::new();
        options.extend(pairs.into_iter().filter(|(name, _)| !is_among("host password port", name)));
        options.retain(|name, value| !value.is_empty() || !is_among(MAY_BE_EMPTY, name));
        let user = match options.remove("user").filter(|given| given != USERNAME) {
            Some(given) if username.is_empty() || username == given => given,
            None if !username.is_empty() => username.to_owned(),
            _ => return Err(Error::bad("give `username`, and write {{username}} in `connection_url`")),
        };
        let mut parsed = Self {
            config: Config::new(),
            hosts,
            ssl_mode: SslMode::Prefer,
            sends_host_name: true,
            wants_standby: false,
        };
        let mut passed_on = String::new();
        let mut of_session = Vec::from_iter(options.remove("options"));
        for (name, value) in &options {
            let value = value.replace(USERNAME, &user);
            let known_as = if name == "keepalives_count" { "keepalives_retries" } else { name };
            if is_among(PASSED_ON, known_as) {
                _ = write!(passed_on, "{known_as}='{}' ", escaped(&value, '\''));
                parsed.config = passed_on.parse().map_err(|_| refused(name, "with an invalid value"))?;
            } else if is_among(OF_SESSION, name) {
                of_session.push(format!("-c {name}={}", escaped(&value, ' ')));
            } else if !is_among(WITHOUT_EFFECT, name) {
                parsed.apply(name, &value).map_err(|problem| refused(name, problem))?;
            }
        }
        parsed.config.user(user);
        if !of_session.is_empty() {
            parsed.config.options(of_session.join(" "));
        }
        Ok(parsed)
    }

    /// Takes an option that the agent judges itself.
    fn apply(&mut self, name: &str, value: &str) -> std::result::Result<(), &'static str> {
        match (name, value) {
            ("sslmode", "disable") => self.ssl_mode = SslMode::Disable,
            ("sslmode", "allow") => self.ssl_mode = SslMode::Allow,
            ("sslmode", "prefer") => self.ssl_mode = SslMode::Prefer,
            ("sslmode", "require") => self.ssl_mode = SslMode::Require,
            ("sslmode", "verify-ca") => self.ssl_mode = SslMode::VerifyCa,
            ("sslmode", "verify-full") => self.ssl_mode = SslMode::VerifyFull,
            ("sslsni", "0" | "1") => self.sends_host_name = value == "1",
            ("target_session_attrs", "standby" | "read-only") => self.wants_standby = true,
            // The agent always looks for the primary, and speaks TLS 1.2 or 1.3.
            ("target_session_attrs", "any" | "primary" | "prefer-standby" | "read-write")
            | ("gssencmode", "disable" | "prefer")
            | ("sslcertmode", "disable" | "allow")
            | ("ssl_min_protocol_version", "TLSv1" | "TLSv1.1" | "TLSv1.2")
            | ("ssl_max_protocol_version", "TLSv1.3") => {}
            ("sslrootcert", _) => return Err("which is not supported: CA certificates go into `tls_ca`"),
            ("sslcert" | "sslkey" | "sslpassword" | "sslcertmode", _) => {
                return Err("but client certificates are not supported: the agent logs in with a password");
            }
            ("sslmode" | "sslsni" | "target_session_attrs", _) => return Err("with an invalid value"),
            ("gssencmode" | "ssl_min_protocol_version" | "ssl_max_protocol_version", _) => {
                return Err("with a value that is not supported");
            }
            _ => return Err("which is not supported; a setting of the server goes into `options`, as `-c NAME=VALUE`"),
        }
        Ok(())
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn parse(text: &str) -> ConnectionString {
        ConnectionString::parse(text, "ann").map_err(|error| format!("{text}: {}", error.message)).unwrap()
    }

    #[test]
    fn every_host_gets_its_port() {
        for (text, expected) in [
            ("postgresql://{{username}}:{{password}}@db/shop", "db:5432"),
            ("postgres://db:1/shop?port=6432", "db:6432"),
            ("postgresql://old:7/shop?host=a,b&port=1,2", "old:7 a:1 b:2"),
            ("postgresql:///shop?host=a&port=1&host=b&port=2", "a:1 b:2"),
            ("postgresql://a:1/shop?host=b", "a:1 b:1"),
            ("postgresql://a,b/shop?port=1,2", "a:1 b:2"),
            ("postgresql://a/shop@b:1/postgres?user=ann", "a:5432"),
            ("postgresql://:1/?host=a&user=&dbname=&options=&sslrootcert=&hostaddr=", "a:1"),
            ("host=a port=1 host=b port=2", "a:1 b:2"),
            ("postgresql:///shop?host=a%2Cb&port=1&application_name=a@b", "a:1 b:1"),
            ("postgresql://a,[::1]:2,[::2]?sslsni=1\n", "a:5432 ::1:2 ::2:5432"),
            ("host=''\thost = 'a,b' port= ,2 password='{{password}}'", "a:5432 b:2"),
        ] {
            let hosts = parse(text).hosts.into_iter().map(|host| format!("{}:{}", host.name, host.port));
            assert_eq!(Vec::from_iter(hosts).join(" "), expected, "{text}");
        }
    }

    #[test]
    fn an_option_counts_by_its_value_and_not_by_its_spelling() {
        for (text, mode) in [
            ("host=db sslmode='verify-full'", SslMode::VerifyFull),
            ("host=db sslmode = verify-ca", SslMode::VerifyCa),
            ("postgres://db?ssl%6Dode=verify%2Dfull", SslMode::VerifyFull),
            ("host=db application_name='sslmode=disable'", SslMode::Prefer),
            ("postgres://db?sslmode=disable&sslmode=require", SslMode::Require),
        ] {
            assert_eq!(parse(text).ssl_mode, mode, "{text}");
        }
        let parsed = parse(
            r"host=db dbname='O\'Hara\\ {{username}}' keepalives_count=3 options=-ca=b search_path='a, b' sslsni=0
              client_encoding=UTF8 gssencmode=disable",
        );
        let config = &parsed.config;
        assert_eq!((config.get_user(), config.get_dbname()), (Some("ann"), Some(r"O'Hara\ ann")));
        assert_eq!((config.get_keepalives_retries(), parsed.sends_host_name), (Some(3), false));
        assert_eq!(config.get_options(), Some(r"-ca=b -c search_path=a,\ b"));
    }

    #[test]
    fn an_error_names_the_option_and_never_the_password() {
        for (text, cause) in [
            ("postgres://db?work_mem=hunter2", "`work_mem`"),
            ("postgres://db?connect_timeout=hunter2", "`connect_timeout`, with an invalid"),
            ("host=db sslmode=hunter2", "`sslmode`"),
            ("postgres://db?sslmode=verify-full&sslmode=", "`sslmode`, with an invalid"),
            ("postgres://db?channel_binding=", "`channel_binding`, with an invalid"),
            ("postgres://ann:1/hunter2@db", "must not have a password"),
            ("postgres://ann:hunter2/a@db/shop?sslsni=1", "must not have a password"),
            ("postgres:///shop", "must name a host"),
            ("host=db hostaddr=127.0.0.1", "hostaddr"),
            ("host=db gssencmode=require", "`gssencmode`"),
            ("host=db sslpassword=hunter2", "client certificates"),
            ("host=db hunter2=1", "(hidden)"),
            ("host=db password=a hunter2", "neither"),
            ("host=db password='hunter2", "quote"),
            ("mysql://ann:hunter2@db?a=b", "neither"),
            ("postgres://ann:hunter2/?a=b@db", "port"),
            ("postgres://ann:a?hunter2=1@db", "must not have a password"),
            ("host=db password=hunter2 password=''", "must not have a password"),
            ("host=a,b,c port=1,2", "one for each host"),
            ("host=a,/tmp", "no socket"),
            ("postgres://[::1/shop", "IPv6"),
        ] {
            let error = ConnectionString::parse(text, "ann").err().unwrap().message;
            assert!(error.contains(cause) && !error.contains("hunter2"), "{text}: {error}");
        }
    }
}
