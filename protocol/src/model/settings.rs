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
    /// An administrator can suspend a client, and removing an approver is decided like taking it out of its group.
    ClientSuspension,
    /// Keys of the ML-DSA suites, which are a preview, can be created and rotated.
    MlDsa,
}
crate::wire_enum!(Setting {
    1 => BackupDataKeys,
    2 => BackupRequire,
    3 => StrictMounts,
    4 => PostQuantum,
    5 => KeyImport,
    6 => ClientSuspension,
    7 => MlDsa,
});
impl_names!(Setting {
    BackupDataKeys => "backup-data-keys",
    BackupRequire => "backup-require",
    StrictMounts => "strict-mounts",
    PostQuantum => "post-quantum",
    KeyImport => "key-import",
    ClientSuspension => "client-suspension",
    MlDsa => "ml-dsa",
});

impl Setting {
    /// Every setting.
    pub const ALL: &[Self] = &[
        Self::BackupDataKeys,
        Self::BackupRequire,
        Self::StrictMounts,
        Self::PostQuantum,
        Self::KeyImport,
        Self::ClientSuspension,
        Self::MlDsa,
    ];

    /// Whether every production cluster should enable it.
    #[must_use]
    pub const fn is_recommended(self) -> bool {
        match self {
            Self::BackupDataKeys | Self::BackupRequire | Self::StrictMounts | Self::PostQuantum => true,
            Self::KeyImport | Self::ClientSuspension | Self::MlDsa => false,
        }
    }

    /// Whether the cluster is safer with it than without.
    #[must_use]
    pub const fn protects(self) -> bool {
        match self {
            Self::BackupDataKeys | Self::BackupRequire | Self::StrictMounts | Self::PostQuantum => true,
            Self::ClientSuspension => true,
            Self::KeyImport | Self::MlDsa => false,
        }
    }

    /// The first state version that has it.
    #[must_use]
    pub const fn state_version(self) -> u32 {
        match self {
            Self::BackupDataKeys | Self::BackupRequire | Self::StrictMounts | Self::PostQuantum | Self::KeyImport => 3,
            Self::ClientSuspension | Self::MlDsa => 5,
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
            Self::MlDsa => "ML-DSA keys can be created and rotated; they are a preview, and are never refreshed",
            Self::ClientSuspension => {
                "for dual control: `client suspend` works, and removing an approver needs the approvals of `group remove`"
            }
        }
    }
}
