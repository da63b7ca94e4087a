//! What an owner stores to subdivide its rights: ACL policies, external groups, auth mounts, their roles and secret ids
//! (`docs/spec/delegation.md`).
//!
//! Agents interpret the text of a policy and all `settings`. The cluster reads only the typed fields.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::login::check_subject;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Name};
use crate::base::identity::{PublicKey, tagged_hash};
use crate::base::limits;
use crate::base::wire::encode;

/// The first segments of paths below `auth/` that the agent serves itself.
const RESERVED_MOUNTS: [&str; 2] = ["token", "symbolon"];

/// The credential that an auth mount takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum AuthMethod {
    /// A role id and a secret id.
    AppRole,
    /// The token of a service account.
    Kubernetes,
    /// A JSON Web Token, or a sign-in by browser.
    Jwt,
    /// A JSON Web Token or a sign-in by browser, under Vault's other name for the `jwt` method.
    Oidc,
}
crate::wire_enum!(AuthMethod { 1 => AppRole, 2 => Kubernetes, 3 => Jwt, 4 => Oidc });
impl_names!(AuthMethod { AppRole => "approle", Kubernetes => "kubernetes", Jwt => "jwt", Oidc => "oidc" });

impl AuthMethod {
    /// The method with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::AppRole, Self::Kubernetes, Self::Jwt, Self::Oidc].into_iter().find(|method| method.name() == name)
    }
}

/// A Vault ACL policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AclPolicy {
    /// The policy's name.
    pub name: Name,
    /// The policy's text in HCL or JSON, as it was written.
    pub text: String,
}
crate::wire_struct!(AclPolicy { name, text });

/// An enabled auth method.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthMount {
    /// The mount's path below `auth/`, without the tenant.
    pub path: Name,
    /// The mount's auth method, which never changes.
    pub method: AuthMethod,
    /// The mount's tuning and configuration, in JSON.
    pub settings: String,
}
crate::wire_struct!(AuthMount { path, method, settings });

/// A role of an auth mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthRole {
    /// The path of the role's auth mount.
    pub mount: Name,
    /// The role's name.
    pub name: Name,
    /// For AppRole, the id that a login presents in place of the role's name.
    pub role_id: Option<String>,
    /// The policies of the role's sessions.
    pub policies: BTreeSet<Name>,
    /// What a login must show, and the lifetimes of sessions, in JSON.
    pub settings: String,
}
crate::wire_struct!(AuthRole { mount, name, role_id, policies, settings });

impl AuthRole {
    /// The name by which a login refers to the role: its role id if it has one, otherwise its name.
    #[must_use]
    pub fn login_name(&self) -> &str {
        self.role_id.as_deref().unwrap_or(self.name.as_str())
    }
}

/// The hash under which a login sends a role's name or role id to the nodes. The text itself is not sent, because a
/// mistyped one may be a secret.
#[must_use]
pub fn login_name_hash(name: &str) -> Digest {
    tagged_hash("symbolon/login-name/v1", name.as_bytes())
}

/// A secret id of an AppRole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecretId {
    /// The path of the auth mount.
    pub mount: Name,
    /// The role that the secret id logs in to.
    pub role: Name,
    /// The hash of the secret id, which is also its accessor.
    pub hash: Digest,
    /// When the secret id expires, in milliseconds since 1970.
    pub expires_ms: Option<u64>,
    /// The logins that are left, if they are counted.
    pub uses_left: Option<u32>,
    /// The secret id's metadata and allowed networks, in JSON.
    pub settings: String,
}
crate::wire_struct!(SecretId { mount, role, hash, expires_ms, uses_left, settings });

/// The value of a claim that makes whoever logs in at a mount a member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupAlias {
    /// The path of the auth mount.
    pub mount: Name,
    /// The value of the role's `groups_claim`.
    pub name: String,
    /// The alias's id and metadata, in JSON.
    pub settings: String,
}
crate::wire_struct!(GroupAlias { mount, name, settings });

/// A Vault external group: policies for every subject whose login shows a certain claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalGroup {
    /// The group's id, which does not change when the group is renamed.
    pub id: Name,
    /// The group's name in the normalised form that agents compare. No other group has it.
    pub folded_name: String,
    /// The policies of the group's members.
    pub policies: BTreeSet<Name>,
    /// The claim that makes a subject a member. Removing its auth mount removes the alias.
    pub alias: Option<GroupAlias>,
    /// The group's name and metadata, in JSON.
    pub settings: String,
}
crate::wire_struct!(ExternalGroup { id, folded_name, policies, alias, settings });

impl ExternalGroup {
    /// The auth mount at which the group's members log in.
    #[must_use]
    pub fn mount(&self) -> Option<&Name> {
        self.alias.as_ref().map(|alias| &alias.mount)
    }
}

/// An owner's consent that its policies may grant administration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Administration {
    /// The policies whose administrative rules took effect through this consent, for approvers and auditors. Later
    /// policies grant administration too.
    pub gaining: BTreeSet<Name>,
    /// The revision of the owner's records at which `gaining` was computed.
    pub revision: u64,
}
crate::wire_struct!(Administration { gaining, revision });

/// A record that admits sessions: an auth mount, one of its roles, or one of that role's secret ids.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Authored {
    mount: Name,
    role: Option<(Name, Option<Digest>)>,
}
crate::wire_struct!(Authored { mount, role });

impl Authored {
    /// Identifies the record with this id. `None` for a record that admits no session.
    #[must_use]
    pub fn of(id: &RecordId) -> Option<Self> {
        let (mount, role) = match id.clone() {
            RecordId::Mount(mount) => (mount, None),
            RecordId::Role(mount, role) => (mount, Some((role, None))),
            RecordId::SecretId(mount, role, hash) => (mount, Some((role, Some(hash)))),
            RecordId::Policy(_) | RecordId::Group(_) | RecordId::Administration => return None,
            RecordId::Authors(_) | RecordId::Accessor(_) => return None,
        };
        Some(Self { mount, role })
    }

    /// The record's id.
    #[must_use]
    pub fn id(&self) -> RecordId {
        let mount = self.mount.clone();
        match self.role.clone() {
            None => RecordId::Mount(mount),
            Some((role, None)) => RecordId::Role(mount, role),
            Some((role, Some(hash))) => RecordId::SecretId(mount, role, hash),
        }
    }
}

/// Whose token wrote a record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Author {
    /// The token's subject.
    Subject(String),
    /// A restore carried the write over from an export, which does not tell the subject.
    Unknown,
}
crate::wire_enum!(Author { 1 => Subject(subject), 2 => Unknown });

impl Author {
    /// Whether the author may be one of `subjects`. An unknown author may be any of them.
    pub(crate) fn may_be_among(&self, subjects: &BTreeSet<String>) -> bool {
        match self {
            Self::Subject(subject) => subjects.contains(subject),
            Self::Unknown => !subjects.is_empty(),
        }
    }
}

impl fmt::Display for Author {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Subject(subject) => f.write_str(subject),
            Self::Unknown => f.write_str("(unknown since a restore)"),
        }
    }
}

/// The subjects whose tokens wrote a record. Proposals by the sessions that the record admits count as these subjects'
/// own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authors {
    /// The record that the subjects wrote.
    pub of: Authored,
    /// The subjects, the latest last.
    pub subjects: Vec<Author>,
    /// Whether backups hold the record, and therefore its authors.
    pub(crate) is_saved: bool,
}
crate::wire_struct!(Authors { of, subjects, is_saved });

/// The number in an auth mount's accessor. Policy templates name a mount by its accessor, so a restore must keep it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Accessor {
    /// The path of the mount.
    pub mount: Name,
    /// The number. A mount without this record has the index of the entry that created it.
    pub number: u64,
}
crate::wire_struct!(Accessor { mount, number });

/// One record of an owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// An ACL policy.
    Policy(AclPolicy),
    /// An auth mount.
    Mount(AuthMount),
    /// A role.
    Role(AuthRole),
    /// A secret id.
    SecretId(SecretId),
    /// An external group.
    Group(ExternalGroup),
    /// The consent to administration by policy.
    Administration(Administration),
    /// The authors of another record. Only the cluster writes it.
    Authors(Authors),
    /// The accessor of an auth mount. Only the cluster writes it.
    Accessor(Accessor),
}
crate::wire_enum!(Record {
    1 => Policy(policy),
    2 => Mount(mount),
    3 => Role(role),
    4 => SecretId(secret_id),
    5 => Group(group),
    6 => Administration(administration),
    7 => Authors(authors),
    8 => Accessor(accessor),
});

/// Identifies a record among its owner's. A record sorts after its parent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordId {
    /// The name of a policy.
    Policy(Name),
    /// The path of a mount.
    Mount(Name),
    /// A mount, and the name of a role.
    Role(Name, Name),
    /// A mount, a role, and the hash of a secret id.
    SecretId(Name, Name, Digest),
    /// The id of an external group.
    Group(Name),
    /// The consent to administration by policy. An owner has at most one.
    Administration,
    /// The list of the authors of the given record.
    Authors(Authored),
    /// The accessor of the auth mount at this path.
    Accessor(Name),
}
crate::wire_enum!(RecordId {
    1 => Policy(name),
    2 => Mount(path),
    3 => Role(mount, name),
    4 => SecretId(mount, role, hash),
    5 => Group(id),
    6 => Administration,
    7 => Authors(of),
    8 => Accessor(mount),
});

/// The records of one kind that have the same parent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Collection {
    /// All policies.
    Policies,
    /// All mounts.
    Mounts,
    /// The roles of a mount.
    Roles(Name),
    /// The secret ids of a mount's role.
    SecretIds(Name, Name),
    /// All external groups.
    Groups,
    /// The authors of all records that have any.
    Authors,
    /// The accessors of all mounts.
    Accessors,
}
crate::wire_enum!(Collection {
    1 => Policies,
    2 => Mounts,
    3 => Roles(mount),
    4 => SecretIds(mount, role),
    5 => Groups,
    6 => Authors,
    7 => Accessors,
});

impl RecordId {
    /// The record without which this one cannot exist.
    #[must_use]
    pub fn parent(&self) -> Option<Self> {
        match self {
            Self::Policy(_) | Self::Mount(_) | Self::Group(_) | Self::Administration => None,
            Self::Role(mount, _) | Self::Accessor(mount) => Some(Self::Mount(mount.clone())),
            Self::SecretId(mount, role, _) => Some(Self::Role(mount.clone(), role.clone())),
            Self::Authors(of) => Some(of.id()),
        }
    }

    /// Whether this is a record that the cluster itself keeps about its parent, so that no request writes or removes
    /// it.
    pub(crate) const fn is_annotation(&self) -> bool {
        matches!(self, Self::Authors(_) | Self::Accessor(_))
    }

    /// Whether adding this record can narrow access, since a policy may deny.
    pub(crate) const fn may_deny(&self) -> bool {
        matches!(self, Self::Policy(_) | Self::Group(_))
    }

    /// Whether state version 4, and the second format of backups, have this kind of record.
    pub(crate) const fn is_of_version_4(&self) -> bool {
        matches!(self, Self::Policy(_) | Self::Mount(_) | Self::Role(..) | Self::SecretId(..))
    }

    /// Whether this record is `other`, or a descendant of it.
    pub(crate) fn is_within(&self, other: &Self) -> bool {
        self == other || self.parent().is_some_and(|parent| parent.is_within(other))
    }
}

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Policy(name) => write!(f, "ACL policy `{name}`"),
            Self::Mount(path) => write!(f, "auth mount `{path}`"),
            Self::Role(mount, name) => write!(f, "role `{name}` of auth mount `{mount}`"),
            Self::SecretId(mount, role, hash) => write!(f, "secret id {hash} of role `{role}` of auth mount `{mount}`"),
            Self::Group(id) => write!(f, "external group {id}"),
            Self::Administration => write!(f, "administration by policy"),
            Self::Authors(of) => write!(f, "list of the authors of {}", of.id()),
            Self::Accessor(mount) => write!(f, "accessor of auth mount `{mount}`"),
        }
    }
}

fn invalid(message: String) -> Result<(), Refusal> {
    Err(Refusal::new(ErrorCode::InvalidArgument, message))
}

pub(crate) fn check_policy_count(policies: &BTreeSet<Name>) -> Result<(), Refusal> {
    if policies.len() > limits::POLICIES_OF_TOKEN {
        return invalid(format!("a token has at most {} policies", limits::POLICIES_OF_TOKEN));
    }
    Ok(())
}

impl Record {
    /// The record's id.
    #[must_use]
    pub fn id(&self) -> RecordId {
        match self {
            Self::Policy(policy) => RecordId::Policy(policy.name.clone()),
            Self::Mount(mount) => RecordId::Mount(mount.path.clone()),
            Self::Role(role) => RecordId::Role(role.mount.clone(), role.name.clone()),
            Self::SecretId(secret) => RecordId::SecretId(secret.mount.clone(), secret.role.clone(), secret.hash),
            Self::Group(group) => RecordId::Group(group.id.clone()),
            Self::Administration(_) => RecordId::Administration,
            Self::Authors(authors) => RecordId::Authors(authors.of.clone()),
            Self::Accessor(accessor) => RecordId::Accessor(accessor.mount.clone()),
        }
    }

    /// Whether backups hold this record. They omit a secret id with counted uses, because a restore would give it its
    /// uses back.
    pub(crate) const fn is_saved(&self) -> bool {
        !matches!(
            self,
            Self::SecretId(SecretId { uses_left: Some(_), .. }) | Self::Authors(Authors { is_saved: false, .. })
        )
    }

    /// Checks the record's size and the form of its fields.
    ///
    /// # Errors
    /// `invalid_argument` or `too_large`, naming the first limit that is exceeded.
    pub fn check(&self) -> Result<(), Refusal> {
        if encode(self).len() > limits::DELEGATION_RECORD_BYTES {
            let message = format!("{} has more than {} bytes", self.id(), limits::DELEGATION_RECORD_BYTES);
            return Err(Refusal::new(ErrorCode::TooLarge, message));
        }
        match self {
            Self::Policy(_) | Self::Administration(_) | Self::Authors(_) | Self::Accessor(_) => Ok(()),
            Self::Group(ExternalGroup { alias: Some(alias), .. }) if check_subject(&alias.name).is_err() => {
                invalid(format!("a group's alias has 1 to {} bytes, and no control characters", limits::SUBJECT_BYTES))
            }
            Self::Group(group) => check_policy_count(&group.policies),
            Self::Mount(AuthMount { path, .. }) => match path.as_str().split('/').collect::<Vec<_>>().as_slice() {
                [first, ..] if RESERVED_MOUNTS.contains(first) => {
                    invalid(format!("path is already in use at {first}/"))
                }
                segments if segments.iter().any(|segment| matches!(*segment, "" | "." | "..")) => {
                    invalid("no segment of a mount's path may be empty, `.` or `..`".to_owned())
                }
                _ => Ok(()),
            },
            Self::Role(role) if role.name.as_str().contains('/') => {
                invalid("a role's name must not contain a slash".to_owned())
            }
            Self::Role(role) if check_subject(role.login_name()).is_err() => {
                invalid(format!("a role id has 1 to {} bytes, and no control characters", limits::SUBJECT_BYTES))
            }
            Self::Role(role) => check_policy_count(&role.policies),
            Self::SecretId(SecretId { uses_left: Some(0), .. }) => {
                invalid("the secret id must allow at least one use".to_owned())
            }
            Self::SecretId(_) => Ok(()),
        }
    }

    /// Describes everything but the record's id, for approvers.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Policy(policy) => format!("{:?}", policy.text),
            Self::Mount(mount) => format!("{}, settings {:?}", mount.method, mount.settings),
            Self::Role(AuthRole { role_id, policies, settings, .. }) => {
                let role_id = role_id.as_ref().map(|id| format!("role id {id:?}, ")).unwrap_or_default();
                format!("{role_id}policies {}, settings {settings:?}", listed(policies))
            }
            Self::SecretId(SecretId { expires_ms, uses_left, settings, .. }) => {
                let expiry = expires_ms.map_or_else(|| "never".to_owned(), crate::base::date::rfc3339);
                let uses = uses_left.map_or_else(|| "unlimited".to_owned(), |uses| uses.to_string());
                format!("expires {expiry}, {uses} uses, settings {settings:?}")
            }
            Self::Group(ExternalGroup { policies, alias, settings, .. }) => {
                let members = match alias {
                    Some(GroupAlias { mount, name, .. }) => format!("members {name:?} of auth mount `{mount}`"),
                    None => "no members".to_owned(),
                };
                format!("{members}, policies {}, settings {settings:?}", listed(policies))
            }
            Self::Administration(Administration { gaining, .. }) => {
                format!("tokens may administer as their policies say; at present {} gain", listed(gaining))
            }
            Self::Authors(authors) => format!("{:?}", authors.subjects),
            Self::Accessor(accessor) => format!("{:08x}", accessor.number),
        }
    }
}

pub(crate) fn listed(policies: &BTreeSet<Name>) -> String {
    format!("[{}]", Vec::from_iter(policies.iter().map(Name::as_str)).join(", "))
}

/// The role under which a delegated session, or its first ancestor, has logged in.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoggedIn {
    /// The path of the auth mount.
    pub mount: Name,
    /// The role.
    pub role: Name,
    /// A log index that distinguishes the role from other roles that had this name.
    pub(crate) role_index: u64,
}
crate::wire_struct!(LoggedIn { mount, role, role_index });

/// Vault's kinds of tokens.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TokenKind {
    /// A token whose renewals each say by how much to extend it.
    #[default]
    Renewable,
    /// A token that each renewal gives its first lifetime again.
    Periodic,
    /// A token that is never renewed.
    Fixed,
    /// A token that is never renewed, and has no children.
    Batch,
}
crate::wire_enum!(TokenKind { 1 => Renewable, 2 => Periodic, 3 => Fixed, 4 => Batch });

/// What agents enforce or show for a delegated session, beside its policies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenDetails {
    /// The networks from which the token may be used, in CIDR notation; empty for all. Its children inherit them.
    pub networks: BTreeSet<String>,
    /// How the token is renewed.
    pub kind: TokenKind,
    /// Whether the token has no parent. A child of the owner's own token has one, though the cluster does not know it.
    pub is_orphan: bool,
    /// Vault's `display_name`.
    pub display_name: String,
    /// Vault's `meta`.
    pub metadata: BTreeMap<String, String>,
}
crate::wire_struct!(TokenDetails { networks, kind, is_orphan, display_name, metadata });

/// What a login established about a subject. The children of its token inherit it, whatever metadata they ask for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Entity {
    /// The name of the subject's alias at the auth mount, which policy templates use.
    pub name: String,
    /// The metadata of the subject's alias.
    pub metadata: BTreeMap<String, String>,
    /// The ids of the subject's external groups, each with the name that the group's alias had at the login.
    pub groups: BTreeMap<Name, String>,
}
crate::wire_struct!(Entity { name, metadata, groups });

impl Entity {
    /// Checks the encoded size of the entity.
    ///
    /// # Errors
    /// `too_large`.
    pub fn check(&self) -> Result<(), Refusal> {
        if encode(self).len() <= limits::ENTITY_BYTES {
            return Ok(());
        }
        let message = format!("the name, metadata and groups of a login have at most {} bytes", limits::ENTITY_BYTES);
        Err(Refusal::new(ErrorCode::TooLarge, message))
    }
}

/// Whom a delegated session acts for: an owner, within some of its policies.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delegate {
    /// The owner's name.
    pub owner: Name,
    /// The owner's identity.
    pub(crate) key: PublicKey,
    /// The entry since which the owner has had its role and that identity.
    pub(crate) owner_index: u64,
    /// The role under which the session logged in; `None` for a token that was created without a login.
    pub login: Option<LoggedIn>,
    /// Who logged in, or else the display name of the first token.
    pub subject: String,
    /// The names of the session's policies. The names never change, though the policies' texts may.
    pub policies: BTreeSet<Name>,
    /// The other settings that the session was opened with.
    pub details: TokenDetails,
}
crate::wire_struct!(Delegate { owner, key, owner_index, login, subject, policies, details });

impl Delegate {
    /// The session's label as a [`Name`]. A long label loses its middle, since the owner and the end of the subject say
    /// the most.
    pub(crate) fn name(&self) -> Name {
        let whole = format!("login/{}", self.label().replacen(':', "/", 1));
        if whole.chars().count() <= limits::NAME_BYTES {
            return Name::sanitised(&whole);
        }
        let start = format!("login/{:.24}/", self.owner.as_str());
        let excess = (start.len() + self.subject.chars().count()).saturating_sub(limits::NAME_BYTES);
        Name::sanitised(&start.chars().chain(self.subject.chars().skip(excess)).collect::<String>())
    }

    /// The session's label: `OWNER/MOUNT/ROLE:SUBJECT`, or `OWNER/token:SUBJECT`. No client and no login role's subject
    /// can have such a name.
    #[must_use]
    pub fn label(&self) -> String {
        match &self.login {
            Some(LoggedIn { mount, role, .. }) => format!("{}/{mount}/{role}:{}", self.owner, self.subject),
            None => format!("{}/token:{}", self.owner, self.subject),
        }
    }
}
