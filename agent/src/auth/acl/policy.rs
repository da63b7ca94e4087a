//! The rules of one policy. Whatever the agent would not enforce is refused.

use symbolon_files::escape::excerpt;

use super::pattern::Pattern;
use super::review::mistake;
use super::rules::Rules;
use super::syntax::{self, Node};
use super::template::Template;

/// The paths under which unknown templates are accepted, because Vault's own `default` policy has such templates.
const LENIENT: [&str; 2] = ["identity/", "cubbyhole/"];
const NEVER_FILLED: &str = "no token fills its template, since there is no identity store";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Capability {
    Create,
    Delete,
    Deny,
    List,
    Patch,
    Read,
    /// Recovering from snapshots, which the agent does not load.
    Recover,
    /// Subscribing to events, which the agent does not send.
    Subscribe,
    Sudo,
    Update,
}

const NAMES: [(Capability, &str); 10] = [
    (Capability::Create, "create"),
    (Capability::Delete, "delete"),
    (Capability::Deny, "deny"),
    (Capability::List, "list"),
    (Capability::Patch, "patch"),
    (Capability::Read, "read"),
    (Capability::Recover, "recover"),
    (Capability::Subscribe, "subscribe"),
    (Capability::Sudo, "sudo"),
    (Capability::Update, "update"),
];

/// A set of capabilities.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Capabilities(u16);

impl Capabilities {
    fn of(all: &[Capability]) -> Self {
        Self(all.iter().fold(0, |bits, one| bits | 1 << *one as u16))
    }

    pub(super) const fn union(self, more: Self) -> Self {
        Self(self.0 | more.0)
    }

    /// The capabilities that both sets allow, or a denial if either is one.
    pub(crate) fn within(self, ceiling: Self) -> Self {
        if self.is_denial() || ceiling.is_denial() { Self::of(&[Capability::Deny]) } else { Self(self.0 & ceiling.0) }
    }

    pub(crate) const fn without(self, capability: Capability) -> Self {
        Self(self.0 & !(1 << capability as u16))
    }

    /// Whether a rule says `deny`, and does not merely allow nothing.
    pub(crate) const fn is_denial(self) -> bool {
        self.has(Capability::Deny)
    }

    const fn has(self, capability: Capability) -> bool {
        self.0 & 1 << capability as u16 != 0
    }

    pub(crate) const fn allows(self, capability: Capability) -> bool {
        self.has(capability) && !self.has(Capability::Deny)
    }

    pub(super) const fn allows_any(self) -> bool {
        self.0 != 0 && !self.has(Capability::Deny)
    }

    /// The names of the capabilities, as `sys/capabilities` lists them.
    pub(crate) fn names(self) -> Vec<&'static str> {
        let allowed = NAMES.into_iter().filter(|(capability, _)| self.allows(*capability)).map(|(_, name)| name);
        if self.allows_any() { allowed.collect() } else { vec!["deny"] }
    }
}

#[derive(Debug)]
pub(crate) struct Policy {
    pub(super) rules: Rules,
    pub(super) templates: Vec<(Template, Capabilities)>,
    /// The paths that do not match what they seem to, and why.
    pub(super) mistakes: Vec<(String, &'static str)>,
    /// An error in a rule on groups. It is tolerated in a stored policy, which may predate groups, and refused in a new
    /// one.
    pub(crate) fault: Option<String>,
}

impl Policy {
    /// Reads HCL or JSON. The error names the fault, and where it is.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        let mut templates = Vec::new();
        let mut mistakes = Vec::new();
        let mut fault = None;
        for (key, value) in syntax::parse(text)?.members()? {
            match key.as_str() {
                "path" => {}
                "name" => continue,
                _ => return Err(format!("invalid key {:?}", excerpt(&key))),
            }
            for (path, body) in value.members()? {
                let located = |problem: String| format!("path {:?}: {problem}", excerpt(&path));
                let why = if path.contains("{{") {
                    let (template, allowed, why) = match (Template::parse(&path), capabilities(body)) {
                        (Ok(template), Ok(allowed)) => {
                            let why = mistake(&template.with("x"));
                            (template, allowed, why)
                        }
                        (Err(problem), _) | (_, Err(problem)) if !is_lenient(&path) => return Err(located(problem)),
                        (Err(_), Ok(allowed)) => {
                            (Template::unknown(&path), allowed, may_name_groups(&path).then_some(NEVER_FILLED))
                        }
                        (_, Err(problem)) => {
                            fault = fault.or_else(|| may_name_groups(&path).then(|| located(problem)));
                            (Template::unknown(&path), Capabilities::of(&[Capability::Deny]), None)
                        }
                    };
                    templates.push((template, allowed));
                    why
                } else {
                    let pattern = Pattern::new(&path).map_err(|problem| located(problem.to_owned()))?;
                    rules.push((pattern, capabilities(body).map_err(located)?));
                    mistake(&path)
                };
                mistakes.extend(why.map(|why| (path, why)));
            }
        }
        Ok(Self { rules: Rules::of(rules), templates, mistakes, fault })
    }

    /// Whether the policy's rules depend on who has logged in.
    pub(crate) fn is_templated(&self) -> bool {
        self.templates.iter().any(|(template, _)| template.has_known_variable())
    }

    /// Whether the policy has a template that an agent of release 0.4.0 refuses.
    pub(crate) fn needs_version_5(&self) -> bool {
        self.templates.iter().any(|(template, _)| !is_lenient(&template.with("x")))
    }
}

fn is_lenient(path: &str) -> bool {
    LENIENT.iter().any(|prefix| path.starts_with(prefix))
}

fn may_name_groups(path: &str) -> bool {
    let covered = Template::unknown(path).all_it_might_cover();
    ["identity/group*", "identity/lookup/group"].into_iter().any(|served| covered.overlaps(&Pattern::unchecked(served)))
}

fn capabilities(body: Node) -> Result<Capabilities, String> {
    use Capability::{Create, Delete, Deny, List, Read, Sudo, Update};
    let mut all = Capabilities::default();
    let mut seen = Vec::new();
    for (key, value) in body.members()? {
        if seen.contains(&key) {
            return Err(format!("{:?} is given twice", excerpt(&key)));
        }
        match (key.as_str(), value) {
            ("comment", _) => {}
            ("capabilities", Node::List(names)) => {
                for name in names {
                    let found = NAMES.into_iter().find(|(_, known)| matches!(&name, Node::Text(name) if name == known));
                    let (capability, _) = found.ok_or_else(|| format!("invalid capability {name}"))?;
                    all = all.union(Capabilities::of(&[capability]));
                }
            }
            ("capabilities", _) => return Err("`capabilities` must be a list".to_owned()),
            // The syntax before Vault 0.5.
            ("policy", Node::Text(level)) => {
                all = all.union(Capabilities::of(match level.as_str() {
                    "deny" => &[Deny],
                    "read" => &[Read, List],
                    "write" => &[Create, Read, Update, Delete, List],
                    "sudo" => &[Create, Read, Update, Delete, List, Sudo],
                    _ => return Err(format!("invalid policy {:?}", excerpt(&level))),
                }))
            }
            ("allowed_parameters" | "denied_parameters" | "required_parameters", _) => {
                return Err(format!("`{key}` is not enforced: restrict the engine's role or the key's rules instead"));
            }
            ("min_wrapping_ttl" | "max_wrapping_ttl", _) => {
                return Err(format!("`{key}` is not enforced: there is no response wrapping"));
            }
            ("control_group" | "mfa_methods", _) => {
                return Err(format!("`{key}` is not enforced: require approvals in a policy of the cluster instead"));
            }
            ("subscribe_event_types", _) => return Err(format!("`{key}` is not enforced: there are no events")),
            _ => return Err(format!("invalid key {:?}", excerpt(&key))),
        }
        seen.push(key);
    }
    Ok(all)
}
