//! Splits a request's path into a mount and an endpoint.
//!
//! A mount that is not recorded ends before the first segment that names an endpoint of either engine. Only the names `secret`
//! and `transit` fix an engine. Stored keys and secrets are found by these rules: a path that works must keep its meaning.

use symbolon_client::mounts::{Engine, Mount};
use symbolon_files::escape::excerpt;
use symbolon_protocol::internal::{KV_WORDS, TRANSIT_WORDS};

use super::call::Verb;
use super::error::{Error, Result, bad};
use super::kv::lookup::secret_path;
use super::tools;
use crate::engines::error::NO_EXPORT;
use crate::engines::lifetimes::lifetimes;

const KV_ONLY: &str = "invalid path for a versioned K/V secrets engine: `secret/` is KV version 2 only, and a secret is at \
    `secret/data/PATH`; `vault kv` adds `data/` itself";
const TRANSIT_ONLY: &str = "unsupported path: `transit/` is Transit only";

type Segments<'a> = &'a [&'a str];

/// The engine of the segments after a mount.
fn engine_of(endpoint: Segments<'_>) -> Engine {
    if endpoint == ["config"] || endpoint.first().is_some_and(is_kv_word) { Engine::Kv } else { Engine::Transit }
}

pub(super) fn is_kv_word(segment: &&str) -> bool {
    KV_WORDS.contains(segment)
}

pub(super) fn is_word(segment: &&str) -> bool {
    is_kv_word(segment) || TRANSIT_WORDS.contains(segment)
}

fn is_hash_name(segment: &str) -> bool {
    matches!(segment, "sha1" | "none") || tools::hash_named(segment).is_ok()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Endpoint<'a> {
    KvConfig,
    /// The word such as `data`, and the path of a secret or folder.
    Kv(&'a str, Segments<'a>),
    /// The path of a secret or folder in a mount of KV version 1, and the mount's default lease.
    KvV1 {
        path: Segments<'a>,
        lease_s: u64,
    },
    /// A call on the key with this name.
    Key(&'a str, KeyAction<'a>),
    ListKeys,
    KeysConfig,
    Random(Segments<'a>),
    Hash(Segments<'a>),
    /// A call in a PKI, SSH or database mount, with the rest of its path.
    Engine(Segments<'a>),
}

/// Segments are the rest of the path, which may name a hash function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyAction<'a> {
    Create,
    Read,
    Delete,
    Configure,
    Rotate,
    Trim,
    Import,
    ExportPublic { version: Option<&'a str> },
    Encrypt,
    Decrypt,
    Rewrap,
    DataKey { with_plaintext: bool },
    Sign(Segments<'a>),
    Hmac(Segments<'a>),
    Verify(Segments<'a>),
}

impl<'a> Endpoint<'a> {
    fn parse(verb: Verb, segments: Segments<'a>) -> Result<Self> {
        use Verb::{Delete, List, Patch, Read, Write};
        Ok(match (verb, segments) {
            (_, ["config"]) => Self::KvConfig,
            (_, [word, path @ ..]) if is_kv_word(word) && (verb == List || !path.is_empty()) => Self::Kv(word, path),
            (Write, ["encrypt", id]) => Self::Key(id, KeyAction::Encrypt),
            (Write, ["decrypt", id]) => Self::Key(id, KeyAction::Decrypt),
            (Write, ["rewrap", id]) => Self::Key(id, KeyAction::Rewrap),
            (Write, ["datakey", "plaintext", id]) => Self::Key(id, KeyAction::DataKey { with_plaintext: true }),
            (Write, ["datakey", "wrapped", id]) => Self::Key(id, KeyAction::DataKey { with_plaintext: false }),
            (Write, ["datakey", _, _]) => return bad("Invalid path, must be 'plaintext' or 'wrapped'"),
            (Write, ["sign" | "hmac" | "verify", _, hash, ..] | ["hash", hash, ..]) if !is_hash_name(hash) => {
                return bad(format!("unsupported algorithm {}", excerpt(hash)));
            }
            (Write, ["sign", id, hash @ ..]) => Self::Key(id, KeyAction::Sign(hash)),
            (Write, ["hmac", id, hash @ ..]) => Self::Key(id, KeyAction::Hmac(hash)),
            (Write, ["verify", id, hash @ ..]) => Self::Key(id, KeyAction::Verify(hash)),
            (Write, ["random", rest @ ..]) if !rest.iter().any(is_word) => Self::Random(rest),
            (Write, ["hash", rest @ ..]) => Self::Hash(rest),
            (List, ["keys"]) => Self::ListKeys,
            (Read, ["keys", id]) => Self::Key(id, KeyAction::Read),
            (Write, ["keys", id]) => Self::Key(id, KeyAction::Create),
            (Delete, ["keys", id]) => Self::Key(id, KeyAction::Delete),
            (Write, ["keys", id, "config"]) => Self::Key(id, KeyAction::Configure),
            (Write, ["keys", id, "rotate"]) => Self::Key(id, KeyAction::Rotate),
            (Write, ["keys", id, "trim"]) => Self::Key(id, KeyAction::Trim),
            (_, ["keys", id, "import" | "import_version"]) => Self::Key(id, KeyAction::Import),
            (Read, ["export", "public-key", id, version @ ..]) if version.len() <= 1 => {
                Self::Key(id, KeyAction::ExportPublic { version: version.first().copied() })
            }
            (Read | Write, ["config", "keys"]) => Self::KeysConfig,
            (_, ["export" | "byok-export" | "backup" | "restore" | "wrapping_key", ..]) => return bad(NO_EXPORT),
            (
                Read | Write | Patch | Delete,
                ["keys"]
                | ["keys" | "encrypt" | "decrypt" | "rewrap", _]
                | ["keys", _, "config" | "rotate" | "trim"]
                | ["sign" | "verify" | "hmac" | "datakey", _, ..]
                | ["random" | "hash", ..],
            ) => return Err(Error::unsupported_operation()),
            _ => return Err(Error::new(404, "unsupported path")),
        })
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Route<'a> {
    /// With the namespace.
    pub(super) mount: Segments<'a>,
    pub(super) endpoint: Endpoint<'a>,
    /// The mount's own segments, without the namespace. `None` if it is recorded.
    inferred: Option<Segments<'a>>,
}

impl<'a> Route<'a> {
    /// The first `namespace` segments come from the namespace header, which Vault treats like a prefix of the path.
    pub(super) fn resolve(verb: Verb, segments: Segments<'a>, namespace: usize) -> Result<Self> {
        let mut splits =
            (1..segments.len()).map(|at| segments.split_at(at)).filter(|(_, rest)| rest.first().is_some_and(is_word));
        let own = |mount: Segments<'a>| mount.get(namespace..).unwrap_or_default();
        let reserved = |mount: Segments<'a>| own(mount).first().copied().and_then(Engine::reserved);
        let route = |(mount, rest): (Segments<'a>, Segments<'a>)| match (reserved(mount), engine_of(rest)) {
            (Some(Engine::Kv), Engine::Transit) => Err(Error::new(404, KV_ONLY)),
            // `secret/app/config` is a secret's path in KV version 1.
            (Some(Engine::Kv), Engine::Kv) if rest == ["config"] && own(mount).len() > 1 => {
                Err(Error::new(404, KV_ONLY))
            }
            (Some(Engine::Transit), Engine::Kv) => Err(Error::new(404, TRANSIT_ONLY)),
            _ => Ok(Self { mount, endpoint: Endpoint::parse(verb, rest)?, inferred: Some(own(mount)) }),
        };
        let Some(first) = splits.next() else {
            let is_kv = reserved(segments) == Some(Engine::Kv);
            return Err(if is_kv { Error::new(404, KV_ONLY) } else { Error::no_route(&segments.join("/")) });
        };
        route(first).or_else(|error| {
            if reserved(first.0).is_some() {
                return Err(error);
            }
            // The word may belong to the mount, as in `team/keys`. A last `config` proves nothing: any key may have that name.
            splits.filter(|(_, rest)| *rest != ["config"]).find_map(|split| route(split).ok()).ok_or(error)
        })
    }

    /// The route of a path that lies in a recorded mount.
    pub(super) fn within(verb: Verb, segments: Segments<'a>, recorded: &Mount) -> Result<Self> {
        let (mount, rest) = segments.split_at(recorded.path.as_str().split('/').count().min(segments.len()));
        match (recorded.engine, engine_of(rest)) {
            (Engine::Pki | Engine::Ssh | Engine::Database, _) => {
                Ok(Self { mount, endpoint: Endpoint::Engine(rest), inferred: None })
            }
            _ if is_unversioned(recorded) => {
                let [lease_s, _] = lifetimes(recorded);
                Ok(Self { mount, endpoint: Endpoint::KvV1 { path: rest, lease_s }, inferred: None })
            }
            (one, other) if one == other => Ok(Self { mount, endpoint: Endpoint::parse(verb, rest)?, inferred: None }),
            (Engine::Kv, _) => Err(Error::new(404, KV_ONLY.replace("secret/", &format!("{}/", recorded.path)))),
            _ => Err(Error::new(404, TRANSIT_ONLY.replace("transit/", &format!("{}/", recorded.path)))),
        }
    }

    /// Whether it leads into a PKI, SSH or database mount that was enabled over the keys or secrets of `older`, at a path
    /// which those engines do not have.
    pub(super) fn may_hide(&self, older: &Self) -> bool {
        matches!(self.endpoint, Endpoint::Engine([word, ..]) if *word != "sign") && self.mount == older.mount
    }

    /// The path of a KV or Transit call as if the engine had its usual mount. `segments` are those that were resolved.
    pub(super) fn usual_path(&self, segments: Segments<'a>) -> Vec<&'a str> {
        let rest = segments.get(self.mount.len()..).unwrap_or_default();
        [&[engine_of(rest).default_path()], rest].concat()
    }

    /// Whether its mount is `secret` or `transit`, which no record can change.
    pub(super) fn is_in_default_mount(&self) -> bool {
        matches!(self.inferred, Some([own]) if Engine::reserved(own).is_some())
    }

    /// Whether only the endpoint's name says that the mount is a Transit mount.
    pub(super) fn is_engine_inferred(&self) -> bool {
        self.inferred.is_some_and(|own| own.first().copied().and_then(Engine::reserved).is_none())
    }

    /// The path of another secret that a DELETE here may be meant for.
    pub(super) fn other_secret(&self) -> Option<String> {
        let Endpoint::Kv(word, path) = self.endpoint else { return None };
        let metadata = path.split_last()?.1.iter().position(|folder| *folder == "metadata");
        match (word, metadata, self.inferred?) {
            // `app/data/metadata/db` may be the metadata of `db` in the mount `app/data`, which is stored as `data/db` in `app`.
            ("data", Some(at), _) => {
                let mut path = path.to_vec();
                *path.get_mut(at)? = "data";
                Some(secret_path(self.mount, &path))
            }
            // `kv/app/data/db` may be the secret `app/data/db` in the mount `kv`, addressed as in KV version 1.
            (_, _, [_, folders @ ..]) if !folders.is_empty() => {
                Some(secret_path(self.mount.strip_suffix(folders)?, &[folders, &[word], path].concat()))
            }
            _ => None,
        }
    }
}

/// The label of a KV mount that is served as version 1. Its value is `1` if the mount's options say so.
pub(super) const UNVERSIONED: &str = "kv_version_1";

pub(super) fn is_unversioned(mount: &Mount) -> bool {
    mount.engine == Engine::Kv && mount.labels.contains_key(UNVERSIONED)
}

/// The segments of a path after its mount, if it lies in this one.
pub(super) fn within<'a, 's>(mount: &Mount, segments: &'a [&'s str]) -> Option<&'a [&'s str]> {
    let (head, rest) = segments.split_at_checked(mount.path.as_str().split('/').count())?;
    (head.join("/") == mount.path.as_str()).then_some(rest)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::Endpoint::{Key, KeysConfig, Kv, KvConfig, ListKeys};
    use super::KeyAction::{Configure, Create, Encrypt, Import, Rotate, Sign};
    use super::Verb::{Delete, List, Read, Write};
    use super::*;
    use crate::base::fields::Fields;

    /// A space in `path` ends the namespace header's part.
    fn resolve(verb: Verb, path: &'static str) -> Result<Route<'static>> {
        let namespace = path.split_once(' ').map_or(0, |(namespace, _)| namespace.split('/').count());
        Route::resolve(verb, path.split(['/', ' ']).collect::<Vec<_>>().leak(), namespace)
    }

    fn assert_routes(cases: &[(Verb, &'static str, &str, Endpoint<'static>)]) {
        for (verb, path, mount, endpoint) in cases {
            let route = resolve(*verb, path).unwrap();
            assert_eq!((route.mount.join("/").as_str(), route.endpoint), (*mount, *endpoint), "{path}");
        }
    }

    #[test]
    fn the_first_endpoint_ends_the_mount() {
        assert_routes(&[
            (Write, "secret/data/app/config", "secret", Kv("data", &["app", "config"])),
            (Write, "kv/data/keys/stripe", "kv", Kv("data", &["keys", "stripe"])),
            (Read, "kv/data/a/data/b", "kv", Kv("data", &["a", "data", "b"])),
            (Read, "data/data/a", "data", Kv("data", &["a"])),
            (List, "secret/metadata", "secret", Kv("metadata", &[])),
            (Read, "secret/config", "secret", KvConfig),
            (Read, "team/kv/config", "team/kv", KvConfig),
            (Write, "secret/team/data/a", "secret/team", Kv("data", &["a"])),
            (Write, "transit/team/encrypt/k", "transit/team", Key("k", Encrypt)),
            (Write, "shop/keys/data/config", "shop", Key("data", Configure)),
            (Write, "shop/keys/hmac/rotate", "shop", Key("hmac", Rotate)),
            (Write, "shop/keys/keys/import", "shop", Key("keys", Import)),
            (Read, "transit/config/keys", "transit", KeysConfig),
            (Write, "team transit/encrypt/k", "team/transit", Key("k", Encrypt)),
        ]);
    }

    #[test]
    fn a_mount_may_contain_a_word_of_transit() {
        assert_routes(&[
            (Write, "team/keys/keys/k", "team/keys", Key("k", Create)),
            (Write, "team/keys/keys/k/rotate", "team/keys", Key("k", Rotate)),
            (Write, "team/keys/encrypt/k", "team/keys", Key("k", Encrypt)),
            (Write, "prod/sign/keys/k", "prod/sign", Key("k", Create)),
            (Write, "prod/sign/sign/k/sha2-256", "prod/sign", Key("k", Sign(&["sha2-256"]))),
            (List, "team/keys/keys", "team/keys", ListKeys),
            (Write, "app/config/data/a", "app/config", Kv("data", &["a"])),
            (Write, "app/random/data/a", "app/random", Kv("data", &["a"])),
            (Write, "app/random/kv/data/a", "app/random/kv", Kv("data", &["a"])),
            (Write, "app/datakey/data/a", "app/datakey", Kv("data", &["a"])),
            (Write, "app/datakey/keys/k", "app/datakey", Key("k", Create)),
            (Write, "app/random/keys/k", "app/random", Key("k", Create)),
            (Delete, "app/backup/metadata/a", "app/backup", Kv("metadata", &["a"])),
            (Write, "org/keys secret/data/a", "org/keys/secret", Kv("data", &["a"])),
        ]);
    }

    #[test]
    fn a_path_of_the_other_engine_or_of_none_is_refused() {
        for (verb, path, status, cause) in [
            (Write, "secret/myapp/config", 404, KV_ONLY),
            (Read, "secret/myapp/config", 404, KV_ONLY),
            (Write, "team secret/myapp/config", 404, KV_ONLY),
            (Write, "secret/myapp", 404, KV_ONLY),
            (Write, "secret/keys/stripe", 404, KV_ONLY),
            (Write, "secret/myapp/keys/stripe", 404, KV_ONLY),
            (Write, "secret/keys/data/a", 404, KV_ONLY),
            (Write, "secret/config/keys", 404, KV_ONLY),
            (Write, "secret/random", 404, KV_ONLY),
            (Write, "transit/config", 404, TRANSIT_ONLY),
            (Write, "transit/data/a", 404, TRANSIT_ONLY),
            (Delete, "transit/metadata/a", 404, TRANSIT_ONLY),
            (Write, "transit/keys/a/keys/b", 404, "unsupported path"),
            (Delete, "kv/metadata", 404, "unsupported path"),
            (Read, "shop/backup/config", 400, NO_EXPORT),
            (Write, "shop/datakey/both/k", 400, "Invalid path, must be 'plaintext' or 'wrapped'"),
            (Read, "shop/encrypt/k", 405, "unsupported operation"),
            (Write, "shop/nothing", 404, r#"no handler for route "shop/nothing""#),
        ] {
            let error = resolve(verb, path).unwrap_err();
            assert_eq!((error.status, error.message.as_str()), (status, cause), "{path}");
        }
    }

    #[test]
    fn a_namespace_reaches_what_lies_in_the_other_engines_mount() {
        assert_routes(&[
            (Write, "secret encrypt/k", "secret", Key("k", Encrypt)),
            (Read, "transit data/a", "transit", Kv("data", &["a"])),
        ]);
    }

    #[test]
    fn a_deletion_may_mean_another_secret() {
        for (path, other) in [
            ("app/data/metadata/a", Some("@app/data/a")),
            ("app/data/x/metadata/a/b", Some("@app/x/data/a/b")),
            ("secret/data/metadata/a", Some("data/a")),
            ("secret/app/data/a", Some("app/data/a")),
            ("kv/app/data/a", Some("@kv/app/data/a")),
            ("team secret/app/metadata/a", Some("@team/secret/app/metadata/a")),
            ("app/data/data/a", None),
            ("app/data/a/metadata", None),
            ("app/metadata/data/a", None),
            ("secret/metadata/a", None),
        ] {
            assert_eq!(resolve(Delete, path).unwrap().other_secret().as_deref(), other, "{path}");
        }
    }

    /// A path, and on the next line a body. The mount is where the path starts.
    #[test]
    fn fuzz_vault_request() {
        let seeds = [
            "secret/data/app/config\n{\"data\": {\"a\": \"b\"}}",
            "team/transit/keys/k/rotate\n{\"ttl\": \"1h30.5m\", \"on\": \"true\"}",
            "transit/sign/k/sha2-256\n{\"input\": \"YQ==\", \"batch_input\": [{\"n\": \"7\"}]}",
        ];
        symbolon_fuzz::run_text(seeds, |text| {
            let (path, body) = text.split_once('\n').unwrap_or((text, ""));
            for fields in Fields::parse(body.as_bytes()).into_iter().chain([Fields::of_form(body.as_bytes())]) {
                for name in fields.names() {
                    let _ = (fields.duration(name), fields.flag(name), fields.bytes(name), fields.objects(name));
                }
            }
            let segments = Vec::from_iter(path.split('/'));
            let routes = [Read, List, Write, Verb::Patch, Delete]
                .into_iter()
                .flat_map(|verb| [0, 1].map(|namespace| Route::resolve(verb, &segments, namespace)));
            let resolved = routes.flatten().inspect(|route| {
                assert!(!route.mount.is_empty() && segments.starts_with(route.mount));
                let _ = (route.usual_path(&segments), route.other_secret());
            });
            resolved.count() > 0
        });
    }
}
