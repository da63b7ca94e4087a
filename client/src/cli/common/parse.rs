//! Arguments that are more than text.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use jiff::fmt::temporal::Pieces;
use symbolon_client::describe::time::EPOCH;
pub(crate) use symbolon_client::describe::time::{exact, format_age, format_duration, rfc3339};
use symbolon_client::{DataRole, KeyPurpose, Name, millis};
use symbolon_protocol::date::DAY_MS;
use symbolon_protocol::id::{Digest, KeyVersion, NodeId, RequestId};
use symbolon_protocol::internal::approval::check_justification;
use symbolon_protocol::internal::duration::UNITS;
use symbolon_protocol::request::{KeyClass, Quorum, Role};

use super::out::{Done, usage};

/// Longest deadline, seconds: a request lives at most five minutes.
const LONGEST_TIMEOUT: f64 = 240.0;

/// Characters of a date without a time.
const DATE: usize = 10;

/// A key, client or node name.
pub(crate) fn name(text: &str) -> Result<Name, String> {
    Name::new(text.trim()).map_err(|error| error.to_string())
}

/// An item of a list, without the blanks around it.
pub(crate) fn word(text: &str) -> Result<String, &'static str> {
    let word = Some(text.trim()).filter(|word| !word.is_empty() && !word.contains(char::is_control));
    word.map(str::to_owned).ok_or("expected a non-empty value without control characters")
}

/// The number of a node.
pub(crate) fn node(text: &str) -> Result<NodeId, String> {
    text.parse().ok().and_then(NodeId::new).ok_or_else(|| "a node number must be between 1 and 65535".to_owned())
}

/// A version of a key.
pub(crate) fn version(text: &str) -> Result<KeyVersion, String> {
    let number = text.parse::<u32>().map_err(|_| "a version must be a number".to_owned())?;
    KeyVersion::new(number).ok_or_else(|| "versions start at 1".to_owned())
}

/// A request id.
pub(crate) fn request_id(text: &str) -> Result<RequestId, String> {
    text.parse().map_err(|_| "a request id has 32 hexadecimal digits".to_owned())
}

/// The digest of a change that waits for approvals.
pub(crate) fn digest(text: &str) -> Result<Digest, String> {
    text.parse().map_err(|_| "a digest has 64 hexadecimal digits".to_owned())
}

/// Parses a digest, or a prefix of one.
pub(crate) fn digest_start(text: &str) -> Result<String, String> {
    if (8..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(text.to_lowercase());
    }
    Err("a digest has 64 hexadecimal digits, of which the first 8 or more are enough".to_owned())
}

/// What a requester tells the approvers.
pub(crate) fn justification(text: &str) -> Result<String, String> {
    check_justification(text).map(|()| text.to_owned()).map_err(|refusal| refusal.message)
}

/// A timeout: seconds, or a time span such as `30s`.
pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    match text.parse::<f64>().or_else(|_| duration(text).map(|span| span.as_secs_f64())) {
        Ok(seconds) if seconds > 0.0 && seconds <= LONGEST_TIMEOUT => Ok(Duration::from_secs_f64(seconds)),
        _ => Err(format!("expected more than 0 and at most {LONGEST_TIMEOUT} seconds")),
    }
}

/// A role.
pub(crate) fn role(text: &str) -> Result<Role, String> {
    Role::ALL.into_iter().find(|role| role.name() == text).ok_or_else(|| {
        let names: Vec<&str> = Role::ALL.iter().map(|role| role.name()).collect();
        format!("the roles are {}", names.join(", "))
    })
}

/// A role of either kind.
#[derive(Debug, Clone, Copy)]
pub(crate) enum AnyRole {
    Plain(Role),
    Data(DataRole),
    /// An auditor that is in the group of backup services.
    Backup,
    /// No role: a client that only opens sessions.
    Broker,
}

pub(crate) fn any_role(text: &str) -> Result<AnyRole, String> {
    match text {
        "backup" => return Ok(AnyRole::Backup),
        "broker" => return Ok(AnyRole::Broker),
        _ => {}
    }
    text.parse().map(AnyRole::Data).or_else(|_| role(text).map(AnyRole::Plain)).map_err(|plain| {
        format!("{plain}, backup, broker, delegator, {}", DataRole::ALL.map(DataRole::name).join(", "))
    })
}

pub(crate) fn tenant(text: &str) -> Result<symbolon_client::tenants::Tenant, String> {
    text.parse().map_err(|refusal: symbolon_protocol::error::Refusal| refusal.message)
}

pub(crate) fn purpose(text: &str) -> Result<KeyPurpose, String> {
    text.parse().map_err(|_| format!("the purposes are {}", KeyPurpose::ALL.map(KeyPurpose::name).join(", ")))
}

/// A suite whose keys the cluster generates.
pub(crate) fn suite(text: &str) -> Result<symbolon_client::KeySuite, String> {
    text.parse().map_err(|refusal: symbolon_protocol::error::Refusal| refusal.message)
}

pub(crate) fn rsa_size(text: &str) -> Result<symbolon_client::RsaSize, String> {
    let bits = text.parse().map_err(|_| "2048, 3072 or 4096 is expected".to_owned())?;
    symbolon_client::RsaSize::from_bits(bits).map_err(|refusal| refusal.message)
}

/// `name=value`.
pub(crate) fn tag(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("name=value is expected".to_owned()),
    }
}

/// A time: `90d`, `2w3d` from now on, `2027-01-31` (midnight UTC, when the day begins) or `2027-01-31T12:00:00Z`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum When {
    /// Milliseconds since 1970.
    At(u64),
    /// From now on.
    In(Duration),
}

impl When {
    /// The time, where a duration counts back from now.
    pub(crate) fn before_ms(self, now_ms: u64) -> u64 {
        match self {
            Self::At(ms) => ms,
            Self::In(ago) => now_ms.saturating_sub(millis(ago)),
        }
    }

    /// Milliseconds since 1970.
    pub(crate) fn at_ms(self, now_ms: u64) -> u64 {
        match self {
            Self::At(ms) => ms,
            Self::In(duration) => now_ms.saturating_add(millis(duration)),
        }
    }
}

/// A date, a timestamp or a time span.
pub(crate) fn when(text: &str) -> Result<When, String> {
    if let Ok(duration) = duration(text) {
        return Ok(When::In(duration));
    }
    let stamp = if text.len() == DATE { format!("{text}T00:00:00Z") } else { text.to_owned() };
    let stamp = Pieces::parse(&stamp).ok().and_then(|pieces| {
        let local_ms = pieces.date().to_datetime(pieces.time()?).duration_since(EPOCH).as_millis();
        u64::try_from(local_ms - i128::from(pieces.to_numeric_offset()?.seconds()) * 1000).ok()
    });
    let expected = "2027-01-31, 2027-01-31T12:00:00Z or a time span such as 90d is expected";
    stamp.map(When::At).ok_or_else(|| expected.to_owned())
}

/// A date or a timestamp, milliseconds since 1970.
pub(crate) fn date(text: &str) -> Result<u64, String> {
    match when(text) {
        Ok(When::At(ms)) => Ok(ms),
        _ => Err("2027-01-31 or 2027-01-31T12:00:00Z is expected".to_owned()),
    }
}

/// How often something is done: every so many milliseconds, or never.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Every(Option<u64>);

impl Every {
    /// Milliseconds; none for never.
    pub(crate) const fn milliseconds(self) -> Option<u64> {
        self.0
    }
}

/// A time span, or `never`.
pub(crate) fn every(text: &str) -> Result<Every, String> {
    if text == "never" {
        return Ok(Every(None));
    }
    let span = duration(text).map_err(|wrong| format!("{wrong}, or is `never`"))?;
    Ok(Every(Some(millis(span))))
}

pub(crate) fn taproot(text: &str) -> Result<symbolon_client::TaprootTweak, String> {
    text.parse().map_err(|refusal: symbolon_protocol::error::Refusal| refusal.message)
}

/// A class of keys.
pub(crate) fn class(text: &str) -> Result<KeyClass, String> {
    KeyClass::ALL.into_iter().find(|class| class.name() == text).ok_or_else(|| {
        let names: Vec<&str> = KeyClass::ALL.iter().map(|class| class.name()).collect();
        format!("the classes are {}", names.join(", "))
    })
}

/// Which part of the holders of a key signs together.
pub(crate) fn quorum(text: &str) -> Result<Quorum, String> {
    let found = Quorum::ALL.into_iter().find(|quorum| quorum.name() == text);
    found.ok_or_else(|| "majority, two-thirds or all is expected".to_owned())
}

/// At most so many, or as many as wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Most<N>(Option<N>);

impl<N> Most<N> {
    /// The number; none for no limit.
    pub(crate) fn number(self) -> Option<N> {
        self.0
    }
}

/// A number, or `unlimited`.
pub(crate) fn most<N: FromStr>(text: &str) -> Result<Most<N>, String> {
    match text {
        "unlimited" => Ok(Most(None)),
        _ => text
            .parse()
            .map(|number| Most(Some(number)))
            .map_err(|_| "a number, or `unlimited`, is expected".to_owned()),
    }
}

/// Units that people may write, although durations are never printed in them.
const INPUT_ONLY_UNITS: [(&str, u64); 2] = [("y", 365 * DAY_MS), ("w", 7 * DAY_MS)];

/// A time span: numbers, each with its unit (ms, s, m, h, d, w, y of 365 days), such as `7d` or `1d12h`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let wrong = || "a time span is written like 300ms, 30m, 12h, 7d, 2w or 1y".to_owned();
    let mut total: u64 = 0;
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit()).ok_or_else(wrong)?;
        let (number, tail) = rest.split_at(digits);
        let (name, tail) = tail.split_at(tail.find(|c: char| c.is_ascii_digit()).unwrap_or(tail.len()));
        let unit = UNITS
            .iter()
            .chain(&INPUT_ONLY_UNITS)
            .find(|(unit, _)| *unit == name)
            .map(|(_, ms)| *ms)
            .ok_or_else(wrong)?;
        let ms = number.parse::<u64>().ok().and_then(|number| number.checked_mul(unit)).ok_or_else(wrong)?;
        total = total.checked_add(ms).ok_or_else(wrong)?;
        rest = tail;
    }
    if text.is_empty() { Err(wrong()) } else { Ok(Duration::from_millis(total)) }
}

pub(crate) fn tag_map(tags: Vec<(String, String)>) -> Done<BTreeMap<String, String>> {
    let mut map = BTreeMap::new();
    for (name, value) in tags {
        if map.insert(name.clone(), value).is_some() {
            return usage(format!("tag `{name}` is given twice"), "give each tag one value");
        }
    }
    Ok(map)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 3600;

    #[test]
    fn time_spans() {
        let seconds = |text| duration(text).map(|duration| duration.as_secs());
        assert_eq!(seconds("90d"), Ok(90 * DAY));
        assert_eq!(seconds("1w2d3h4m5s"), Ok(9 * DAY + 3 * 3600 + 4 * 60 + 5));
        assert_eq!(seconds("1y"), Ok(365 * DAY));
        assert_eq!(seconds("0s"), Ok(0));
        assert_eq!(duration("1m300ms"), Ok(Duration::from_millis(60_300)));
        for wrong in
            ["", "90", "d", "-1d", "1.5d", "1mo", "7 d", "7dd", "99999999999999999999d", "99999999999999999w", "1ü"]
        {
            assert!(seconds(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn time_spans_are_printed_as_they_are_read() {
        for text in ["300ms", "10s", "1m300ms", "12h", "1d12h", "365d", "9d3h4m5s"] {
            assert_eq!(
                duration(text).map(|time| format_duration(u64::try_from(time.as_millis()).unwrap_or(0))),
                Ok(text.to_owned())
            );
        }
        assert_eq!(format_duration(0), "0s");
        let ages = [0, 999, 61_999, 3_600_000, 93_784_005].map(format_age);
        assert_eq!(ages, ["0s", "0s", "1m1s", "1h", "1d2h"]);
    }

    #[test]
    fn schedules() {
        assert_eq!(every("24h").map(Every::milliseconds), Ok(Some(DAY * 1000)));
        assert_eq!(every("never").map(Every::milliseconds), Ok(None));
        assert!(every("often").is_err_and(|error| error.contains("never")));
    }

    #[test]
    fn classes_and_limits() {
        assert_eq!(class("api"), Ok(KeyClass::Api));
        assert!(class("API").is_err_and(|error| error.contains("master, kek")));
        assert!(quorum("two-thirds") == Ok(Quorum::TwoThirds) && quorum("half").is_err());
        assert_eq!(most::<u32>("60").map(Most::number), Ok(Some(60)));
        assert_eq!(most::<u32>("unlimited").map(Most::number), Ok(None));
        assert!(most::<u32>("4294967296").is_err() && most::<u64>("-1").is_err() && most::<u64>("").is_err());
    }

    #[test]
    fn dates_and_timestamps() {
        assert_eq!(when("1970-01-02"), Ok(When::At(DAY * 1000)));
        assert_eq!(when("1970-01-02T00:00:01Z"), Ok(When::At((DAY + 1) * 1000)));
        assert_eq!(when("1970-01-02T01:00:00+01:00"), Ok(When::At(DAY * 1000)));
        assert_eq!(when("2d"), Ok(When::In(Duration::from_secs(2 * DAY))));
        assert_eq!(when("2d").map(|when| when.at_ms(5)), Ok(2 * DAY * 1000 + 5));
        for wrong in ["", "tomorrow", "2027-13-01", "2027-02-30", "1969-12-31", "2027-01-31T12:00:00", "2027-1-1"] {
            assert!(when(wrong).is_err(), "{wrong}");
        }
        assert_eq!(rfc3339(DAY * 1000 + 999), "1970-01-02T00:00:00Z");
        for ms in [DAY * 1000, DAY * 1000 + 1, 1_800_000_000_120] {
            assert_eq!(date(&exact(ms)), Ok(ms));
        }
        assert!(date("90d").is_err(), "from now on is no time in the past");
    }

    #[test]
    fn tags_roles_versions_and_deadlines() {
        assert_eq!(tag("env=prod=1"), Ok(("env".to_owned(), "prod=1".to_owned())));
        assert_eq!(tag("env="), Ok(("env".to_owned(), String::new())));
        assert!(tag("env").is_err() && tag("=prod").is_err());
        assert_eq!(role("key-admin"), Ok(Role::KeyAdmin));
        assert!(role("Admin").is_err_and(|error| error.contains("auditor")));
        assert!(version("0").is_err() && version("x").is_err() && version("2").is_ok());
        assert_eq!(seconds("2.5"), Ok(Duration::from_millis(2500)));
        assert!(["0", "-1", "241", "inf", "NaN", "x"].iter().all(|text| seconds(text).is_err()));
    }
}
