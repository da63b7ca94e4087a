//! Cluster settings, which are off until they are enabled. Most are safer defaults that would change what existing
//! scripts do.

/// A cluster setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Setting {
    /// Keys that protect data are included in backups unless they are excluded.
    BackupDataKeys,
    /// A new version of an included key is staged until the backup service has written it.
    BackupRequire,
    /// The agent serves only recorded mounts, and the default ones.
    StrictMounts,
    /// New versions of keys for encryption and derivation are post-quantum.
    PostQuantum,
    /// Existing private keys can be imported.
    KeyImport,
}
crate::wire_enum!(Setting { 1 => BackupDataKeys, 2 => BackupRequire, 3 => StrictMounts, 4 => PostQuantum, 5 => KeyImport });
impl_names!(Setting {
    BackupDataKeys => "backup-data-keys",
    BackupRequire => "backup-require",
    StrictMounts => "strict-mounts",
    PostQuantum => "post-quantum",
    KeyImport => "key-import",
});

impl Setting {
    /// Every setting.
    pub const ALL: &[Self] =
        &[Self::BackupDataKeys, Self::BackupRequire, Self::StrictMounts, Self::PostQuantum, Self::KeyImport];

    /// Whether a production cluster should enable it.
    #[must_use]
    pub const fn is_recommended(self) -> bool {
        match self {
            Self::BackupDataKeys | Self::BackupRequire | Self::StrictMounts | Self::PostQuantum => true,
            Self::KeyImport => false,
        }
    }

    /// What it does, in one line.
    #[must_use]
    pub const fn summary(self) -> &'static str {
        match self {
            Self::BackupDataKeys => "keys that protect data are included in backups unless they are excluded",
            Self::BackupRequire => "a new version of an included key is not used until `backup run` has written it",
            Self::StrictMounts => {
                "the agent's Vault API serves only `secret`, `transit` and the mounts that were enabled"
            }
            Self::PostQuantum => "new versions of `encrypt` and `derive` keys resist a quantum computer",
            Self::KeyImport => "`key import` accepts existing private keys, which were once whole",
        }
    }
}
