//! Finds comparisons that are valid Cedar and can never hold, such as `resource.origin == "import"`.

use std::ops::RangeInclusive;

use cedar_policy::PolicySet;
use serde_json::Value;
use symbolon_client::describe::question::is_about_secret;
use symbolon_client::secrets::SecretPath;
use symbolon_client::{KeyClass, KeyOrigin, KeyPurpose, KeySuite, Name};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::payload::{self, Pattern};

use super::references::{Kind, Reference};

const WILDCARD: &str = "only `like` takes * as a wildcard";

const KEY_STATES: [KeyState; 9] = [
    KeyState::Pending,
    KeyState::Active,
    KeyState::Suspended,
    KeyState::Rotated,
    KeyState::Expired,
    KeyState::Revoked,
    KeyState::Destroying,
    KeyState::Destroyed,
    KeyState::Failed,
];

/// A comparison that no request satisfies.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Impossible {
    pub(crate) message: String,
    /// Whether the policy allows more than it would if the comparison could hold.
    pub(crate) drops_restriction: bool,
}

#[derive(Default)]
struct Found {
    impossible: Vec<Impossible>,
    names: Vec<Reference>,
}

/// `text` has passed validation.
pub(crate) fn impossible(text: &str) -> Vec<Impossible> {
    search(text).impossible
}

/// The names and paths in the comparisons that can hold.
pub(super) fn names(text: &str) -> Vec<Reference> {
    search(text).names
}

fn search(text: &str) -> Found {
    let mut found = Found::default();
    let statements: PolicySet = text.parse().unwrap_or_default();
    for statement in statements.policies().filter_map(|statement| statement.to_json().ok()) {
        let mut search =
            Search { is_about_secrets: is_about_secrets(&statement), choices: Vec::new(), found: &mut found };
        let effect = if text_at(&statement, "/effect") == Some("forbid") { Effect::Restricts } else { Effect::Allows };
        for condition in statement.get("conditions").and_then(Value::as_array).into_iter().flatten() {
            let effect = if text_at(condition, "/kind") == Some("unless") { effect.negated() } else { effect };
            condition.get("body").into_iter().for_each(|body| search.expression(body, effect));
        }
    }
    found
}

fn text_at<'a>(value: &'a Value, pointer: &str) -> Option<&'a str> {
    value.pointer(pointer)?.as_str()
}

/// Whether a statement applies only to secrets, whose paths have fewer characters than those of derived keys.
fn is_about_secrets(statement: &Value) -> bool {
    let listed = statement.pointer("/action/entities").and_then(Value::as_array).into_iter().flatten();
    let actions: Vec<&Value> = listed.chain(statement.pointer("/action/entity")).collect();
    !actions.is_empty() && actions.iter().all(|action| text_at(action, "/id").is_some_and(is_about_secret))
}

/// What an expression does to access when it holds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Restricts,
    Allows,
    Either,
}

impl Effect {
    const fn negated(self) -> Self {
        match self {
            Self::Restricts => Self::Allows,
            Self::Allows => Self::Restricts,
            Self::Either => Self::Either,
        }
    }
}

/// Walks one statement in Cedar's JSON format, where an expression is `{OPERATOR: OPERANDS}`.
struct Search<'a> {
    is_about_secrets: bool,
    /// Each `||` or `contains` around the expression at hand.
    choices: Vec<Value>,
    found: &'a mut Found,
}

impl Search<'_> {
    fn expression(&mut self, expression: &Value, effect: Effect) {
        let Some((operator, operands)) = expression.as_object().and_then(|node| node.iter().next()) else { return };
        let operand = |name| operands.get(name).unwrap_or(&Value::Null);
        let left = operand("left");
        let right = operand("right");
        match operator.as_str() {
            "!" => return self.expression(operand("arg"), effect.negated()),
            "&&" => return [left, right].into_iter().for_each(|side| self.expression(side, effect)),
            "||" => {
                return self.within(expression, |search| {
                    search.expression(left, effect);
                    search.expression(right, effect);
                });
            }
            "if-then-else" => {
                self.expression(operand("if"), Effect::Either);
                return ["then", "else"].into_iter().for_each(|branch| self.expression(operand(branch), effect));
            }
            "!=" => self.comparison(left, "==", right, effect.negated()),
            "==" | "<" | "<=" | ">" | ">=" => self.comparison(left, operator, right, effect),
            "contains" => self.within(expression, |search| {
                members(left).for_each(|member| search.comparison(right, "==", member, effect));
            }),
            "like" => self.like(left, operand("pattern"), effect),
            _ => {}
        }
        [left, right].into_iter().for_each(|side| self.expression(side, Effect::Either));
    }

    /// Visits the operands of a `||`, or the members of a set.
    fn within(&mut self, choice: &Value, visit: impl FnOnce(&mut Self)) {
        self.choices.push(choice.clone());
        visit(self);
        self.choices.pop();
    }

    /// Whether an impossible comparison only repeats an alternative in a second convention: Sunday as 0, or midnight as 2400.
    fn is_spare(&self, attribute: &str, literal: &Value) -> bool {
        let meant = match (attribute, literal.as_i64()) {
            ("context.weekday", Some(0 | 1)) => 7,
            ("context.clock", Some(2359 | 2400)) => 0,
            _ => return false,
        };
        self.choices.iter().any(|choice| self.holds_for(choice, attribute, meant))
    }

    /// Whether an expression certainly holds when an attribute has this value.
    fn holds_for(&self, expression: &Value, attribute: &str, value: i64) -> bool {
        let Some((operator, operands)) = expression.as_object().and_then(|node| node.iter().next()) else {
            return false;
        };
        let [left, right] = ["left", "right"].map(|name| operands.get(name).unwrap_or(&Value::Null));
        let holds = |side: &Value, operator: &str, other: &Value| {
            let literal = other.get("Value").filter(|literal| literal.is_i64());
            self.attribute(side).is_some_and(|(name, _)| name == attribute)
                && literal.is_some_and(|literal| Values::Range(value..=value, "").can_hold(operator, literal))
        };
        match operator.as_str() {
            "||" => [left, right].into_iter().any(|side| self.holds_for(side, attribute, value)),
            "contains" => members(left).any(|member| holds(right, "==", member)),
            "==" | "<" | "<=" | ">" | ">=" => {
                holds(left, operator, right) || holds(right, &String::from_iter(operator.chars().map(mirror)), left)
            }
            _ => false,
        }
    }

    fn comparison(&mut self, left: &Value, operator: &str, right: &Value, effect: Effect) {
        let mirrored: String = operator.chars().map(mirror).collect();
        for (attribute, operator, literal) in [(left, operator, right), (right, &mirrored, left)] {
            if let Some((attribute, values)) = self.attribute(attribute)
                && let Some(literal) = literal.get("Value")
            {
                if values.can_hold(operator, literal) {
                    let kind = match values {
                        Values::Name if attribute == "principal.name" => Some(Kind::Client),
                        Values::Name => Some(Kind::Resource),
                        Values::SecretPath => Some(Kind::Secret),
                        _ => None,
                    };
                    self.found.names.extend(kind.zip(literal.as_str().map(str::to_owned)));
                    continue;
                }
                let has_wildcard = literal.as_str().is_some_and(|text| text.contains('*'));
                let why = if has_wildcard { WILDCARD.to_owned() } else { values.describe() };
                let effect = if self.is_spare(&attribute, literal) { Effect::Allows } else { effect };
                self.report(&format!("{attribute} {operator} {literal}"), &why, effect);
            }
        }
    }

    fn like(&mut self, left: &Value, pattern: &Value, effect: Effect) {
        let Some((attribute, values)) = self.attribute(left) else { return };
        let parts = || pattern.as_array().into_iter().flatten().map(|part| text_at(part, "/Literal"));
        let pattern: String = parts().map(|literal| literal.unwrap_or("*")).collect();
        let can_match = match &values {
            Values::OneOf(names) => Pattern::new(&pattern).is_ok_and(|glob| names.iter().any(|name| glob.covers(name))),
            // A wildcard may stand for a letter, or for nothing where that would be too long.
            Values::Name | Values::SecretPath => ["x", ""].into_iter().any(|filler| {
                values.can_hold("==", &parts().map(|literal| literal.unwrap_or(filler)).collect::<String>().into())
            }),
            Values::AnyPath | Values::Range(..) => true,
        };
        if !can_match {
            self.report(&format!("{attribute} like {pattern:?}"), &values.describe(), effect);
        }
    }

    fn report(&mut self, comparison: &str, why: &str, effect: Effect) {
        let message = format!("`{comparison}` can never hold: {why}");
        self.found.impossible.push(Impossible { message, drops_restriction: effect != Effect::Allows });
    }

    /// The attribute that an expression reads, such as `resource.origin`, with the values that it can have.
    fn attribute(&self, expression: &Value) -> Option<(String, Values)> {
        let name = format!("{}.{}", text_at(expression, "/./left/Var")?, text_at(expression, "/./attr")?);
        let purposes = KeyPurpose::ALL.map(KeyPurpose::name);
        let data_purposes = KeyPurpose::ALL.into_iter().filter(|purpose| purpose.protects_data()).map(KeyPurpose::name);
        let payloads = payload::TYPES.into_iter().chain([payload::TLS13_SERVER]);
        let values = match name.as_str() {
            "principal.name" | "resource.name" => Values::Name,
            "resource.purpose" => Values::one_of(purposes.into_iter().chain(["checkpoint"])),
            "resource.suite" => Values::one_of(KeySuite::KNOWN.iter().map(|suite| suite.name())),
            "resource.origin" => Values::one_of([KeyOrigin::Generated, KeyOrigin::Imported].map(KeyOrigin::name)),
            "resource.state" => Values::one_of(KEY_STATES.map(KeyState::name).into_iter().chain(["missing"])),
            "resource.class" => Values::one_of(KeyClass::ALL.map(KeyClass::name).into_iter().chain(["none"])),
            "resource.signs" => Values::one_of(payloads.chain(["migration", "revocation lists"]).chain(data_purposes)),
            "context.payload" => Values::one_of(payloads.chain([payload::DIGEST])),
            "context.path" if self.is_about_secrets => Values::SecretPath,
            "context.path" => Values::AnyPath,
            "context.date" => Values::Range(19_700_101..=99_991_231, "a date is a number such as 20270131"),
            "context.clock" => Values::Range(0..=2359, "the time is a number from 0 to 2359"),
            "context.weekday" => Values::Range(1..=7, "Monday is 1, and Sunday is 7"),
            _ => return None,
        };
        Some((name, values))
    }
}

fn members(set: &Value) -> impl Iterator<Item = &Value> {
    set.get("Set").and_then(Value::as_array).into_iter().flatten()
}

const fn mirror(sign: char) -> char {
    match sign {
        '<' => '>',
        '>' => '<',
        other => other,
    }
}

/// The values that an attribute can have.
enum Values {
    OneOf(Vec<&'static str>),
    Name,
    SecretPath,
    /// The path of a secret or of a derived key.
    AnyPath,
    /// With its description.
    Range(RangeInclusive<i64>, &'static str),
}

impl Values {
    fn one_of(names: impl IntoIterator<Item = &'static str>) -> Self {
        Self::OneOf(names.into_iter().collect())
    }

    /// Whether `value OPERATOR literal` holds for any of them. Text is compared only with `==`.
    fn can_hold(&self, operator: &str, literal: &Value) -> bool {
        match self {
            Self::OneOf(names) => literal.as_str().is_none_or(|text| names.contains(&text)),
            Self::Name => literal.as_str().is_none_or(|text| Name::new(text).is_ok()),
            Self::SecretPath => literal.as_str().is_none_or(|text| SecretPath::new(text).is_ok()),
            // A derived key's path could have a star. `like` with an escaped one matches that.
            Self::AnyPath => literal.as_str().is_none_or(|text| !text.contains('*')),
            Self::Range(range, _) => literal.as_i64().is_none_or(|number| match operator {
                "<" => *range.start() < number,
                "<=" => *range.start() <= number,
                ">" => *range.end() > number,
                ">=" => *range.end() >= number,
                _ => range.contains(&number),
            }),
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::OneOf(names) => format!("its values are {}", names.join(", ")),
            Self::Name => "a name has 1 to 64 of a-z A-Z 0-9 . _ - /, and starts with a letter or digit".to_owned(),
            Self::SecretPath | Self::AnyPath => {
                "a secret's path has only a-z A-Z 0-9 . _ - + @, with one / between segments".to_owned()
            }
            Self::Range(_, description) => (*description).to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use symbolon_protocol::policy::built_in;

    use super::*;

    fn in_forbid(condition: &str) -> Vec<Impossible> {
        impossible(&format!(r#"forbid (principal, action == Action::"read secret", resource) when {{ {condition} }};"#))
    }

    #[test]
    fn a_comparison_that_cannot_hold_is_named_with_its_reason() {
        for (condition, reason) in [
            (r#"resource.origin == "import""#, "its values are generated, imported"),
            (r#""Active" == resource["state"]"#, "pending, active"),
            (r#"resource.name == "release-*""#, WILDCARD),
            (r#"principal.name == "ci ""#, "a name has"),
            (r#"resource.name like "release-?""#, "a name has"),
            (r#"resource.suite like "ecdsa_*""#, "ecdsa-p256"),
            (r#"["master", "KEK"].contains(resource.class)"#, r#"`resource.class == "KEK"`"#),
            (r#"context.messages > 1 && (true || context.payload == "ssh")"#, "ssh-userauth"),
            (r#"context.path == "shop/*""#, WILDCARD),
            (r#"context.path like "/shop/*""#, "a secret's path"),
            ("context.weekday == 0", "Sunday is 7"),
            ("2027 > context.date", "`context.date < 2027`"),
            ("context.clock > 180000", "0 to 2359"),
        ] {
            let found = in_forbid(condition);
            let is_named = |one: &Impossible| one.message.contains(reason) && one.drops_restriction;
            assert!(matches!(found.as_slice(), [one] if is_named(one)), "{condition}: {found:?}");
        }
    }

    #[test]
    fn comparisons_that_can_hold_pass() {
        for condition in [
            r#"resource.origin == "imported" && resource.suite == "rsa" && resource.suite like "ecdsa-*""#,
            r#"resource.name like "*-prod" && principal.name == "symbolon/login/ci" && resource.state != "missing""#,
            r#"resource.signs == "encrypt" || context.payload == "digest" || resource.purpose == "checkpoint""#,
            r#"context.path like "shop/*" && resource.getTag("name") == "a *""#,
            "context.weekday >= 1 && context.weekday <= 7 && context.clock >= 0 && context.clock < 2400",
        ] {
            assert_eq!(in_forbid(condition), [], "{condition}");
        }
        assert_eq!(impossible(r#"forbid (principal, action, resource) when { context.path == "m/44'" };"#), []);
        for (name, text) in built_in() {
            assert_eq!(impossible(text), [], "{name}");
        }
    }

    #[test]
    fn a_restriction_is_dropped_where_the_comparison_would_deny() {
        for (effect, condition, drops_restriction) in [
            ("forbid", r#"unless { resource.origin == "x" }"#, false),
            ("forbid", r#"when { resource.origin != "x" }"#, false),
            ("forbid", "when { context.clock < 600 || context.clock >= 2400 }", false),
            ("forbid", "when { [0, 6, 7].contains(context.weekday) }", false),
            ("forbid", "when { context.weekday == 0 || context.weekday >= 6 }", false),
            ("forbid", "when { context.weekday < 1 || 5 < context.weekday }", false),
            ("forbid", "when { [1200, 2400].contains(context.clock) }", true),
            ("forbid", "when { context.weekday == 0 || context.weekday < 7 }", true),
            ("forbid", "when { context.weekday == 0 || context.messages == 7 }", true),
            ("forbid", "when { context.clock >= 2400 || context.weekday == 6 }", true),
            ("forbid", "when { [0, 6].contains(context.weekday) }", true),
            ("forbid", "when { context.weekday == 6 || context.weekday == 0 }", true),
            ("forbid", "when { context.clock < 600 || context.clock > 180000 }", true),
            ("forbid", "when { (true || false) && context.weekday == 0 }", true),
            ("forbid", r#"unless { !(resource.origin == "x") }"#, true),
            ("permit", r#"when { resource.origin == "x" }"#, false),
            ("permit", r#"when { resource.origin != "x" }"#, true),
            ("permit", r#"unless { resource.origin == "x" }"#, true),
            ("permit", r#"when { if resource.origin == "x" then false else true }"#, true),
        ] {
            let found = impossible(&format!("{effect} (principal, action, resource) {condition};"));
            let dropped: Vec<bool> = found.iter().map(|one| one.drops_restriction).collect();
            assert_eq!(dropped, [drops_restriction], "{effect} {condition}");
        }
    }
}
