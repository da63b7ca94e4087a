//! Warnings for arguments that are valid but probably not meant. They keep their released meaning.

use std::collections::BTreeSet;

use clap::ArgMatches;
use symbolon_protocol::payload::Pattern;

/// The time spans that are usually months long, as options and as fields of the cluster's file.
const LONG_SPANS: [&str; 6] =
    ["rotate_every", "refresh_every", "max_age", "min_deletion_wait", "earlier_versions_sign", "expire_after"];
/// Nobody counts more in months.
const MONTHS: u32 = 36;

/// The warning for a time span such as `6m`, where months are likely meant.
pub(crate) fn minutes_for_months(field: &str, span: &str) -> Option<String> {
    let count = span.strip_suffix('m')?.parse().ok().filter(|count| (1..=MONTHS).contains(count))?;
    LONG_SPANS.contains(&field).then(|| format!("{field} is {span}, in minutes: for months, write {}d", count * 30))
}

/// Checks every `NAME=VALUE` and pattern argument of a command, whichever flag it belongs to.
pub(crate) fn warnings(mut matches: &ArgMatches) -> Vec<String> {
    // These refuse a repeated name of their encryption context.
    let encrypts = matches!(matches.subcommand_name(), Some("encrypt" | "decrypt" | "rewrap" | "datakey" | "age"));
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    let mut values = Vec::new();
    let mut warnings = Vec::new();
    for id in matches.ids().map(clap::Id::as_str) {
        let texts = matches.try_get_raw(id).ok().flatten().into_iter().flatten();
        warnings.extend(texts.filter_map(|text| minutes_for_months(id, text.to_str()?)));
        let mut names = BTreeSet::new();
        for (name, value) in of_type::<(String, String)>(matches, id) {
            values.push(format!("{name}={value}"));
            if name.trim() != name || value.trim() != value {
                warnings.push(format!("the spaces in {:?} are part of its name or value", format!("{name}={value}")));
            }
            if !names.insert(name) && id == "context" && !encrypts {
                warnings.push(format!("--context {name} is given twice: only the last value is sent"));
            }
        }
        let claims = of_type::<(String, Pattern)>(matches, id).map(|(_, pattern)| pattern);
        for pattern in of_type::<Pattern>(matches, id).chain(claims).map(Pattern::to_string) {
            if pattern.trim() != pattern {
                warnings.push(format!("the spaces in {pattern:?} are part of the pattern"));
            }
            values.push(pattern);
        }
    }
    let lists = values.iter().filter(|value| looks_like_a_list(value));
    warnings
        .extend(lists.map(|value| format!("`{value}` is one value, comma included: repeat the flag to give several")));
    warnings
}

fn of_type<'a, T: Clone + Send + Sync + 'static>(matches: &'a ArgMatches, id: &str) -> impl Iterator<Item = &'a T> {
    matches.try_get_many::<T>(id).ok().flatten().into_iter().flatten()
}

/// `a,b` and `a=1,b=2` do; `O=Example, Inc.` does not.
fn looks_like_a_list(value: &str) -> bool {
    value.split_once(',').is_some_and(|(first, rest)| !first.contains('=') || rest.contains('='))
}
