//! Namespaces. One is a prefix of paths, given in a header; a tenant's credential is always in the tenant's.

use symbolon_client::tenants::Tenant;
use symbolon_files::escape::excerpt;

use super::error::{Error, Result};

/// The segments that come before a mount's own.
pub(super) struct Namespace<'a> {
    segments: Vec<&'a str>,
    has_tenant: bool,
    /// The first segment that a path may have in place of the header.
    in_path: Option<&'a str>,
}

impl<'a> Namespace<'a> {
    /// The namespace of a request, and the rest of its path.
    pub(super) fn of(
        tenant: Option<&'a Tenant>,
        header: Option<&'a str>,
        path: &'a [&'a str],
    ) -> Result<(Self, &'a [&'a str])> {
        let given: Vec<&str> =
            header.unwrap_or_default().split('/').filter(|one| !matches!(*one, "" | "root")).collect();
        let Some(tenant) = tenant.map(|tenant| tenant.name().as_str()) else {
            return Ok((Self { segments: given, has_tenant: false, in_path: None }, path));
        };
        match given.first() {
            // Vault also takes the namespace from the path.
            None => {
                let namespace = Self { segments: vec![tenant], has_tenant: true, in_path: Some(tenant) };
                Ok((namespace, path.strip_prefix(&[tenant]).unwrap_or(path)))
            }
            Some(first) if *first == tenant => Ok((Self { segments: given, has_tenant: true, in_path: None }, path)),
            Some(other) => {
                let message = format!("permission denied: the token is for namespace {tenant}, not {}", excerpt(other));
                Err(Error::new(403, message))
            }
        }
    }

    pub(super) const fn root() -> Self {
        Self { segments: Vec::new(), has_tenant: false, in_path: None }
    }

    pub(super) const fn len(&self) -> usize {
        self.segments.len()
    }

    /// Whether it is the caller's own: its tenant, or else the root.
    pub(super) fn is_callers(&self) -> bool {
        self.len() == usize::from(self.has_tenant)
    }

    /// Whether a path that starts with this segment is taken to name the namespace itself.
    pub(super) fn is_named_by(&self, first: &str) -> bool {
        self.in_path == Some(first)
    }

    /// A path below it.
    pub(super) fn with<'p>(&self, own: &[&'p str]) -> Vec<&'p str>
    where
        'a: 'p,
    {
        [self.segments.as_slice(), own].concat()
    }

    /// Empty, or ending in a slash.
    pub(super) fn prefix(&self) -> String {
        self.segments.iter().flat_map(|segment| [segment, "/"]).collect()
    }
}
