//! Commands about the additional keys and the stored certificates of a PKI mount.

use super::properties::{About, Access, Effect, Enforcers, Properties, row};
use super::{Area, Description, Path, Role};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Name;
use crate::base::limits;
use crate::base::wire::Bytes;
use crate::model::event_kind::Kind;
use crate::model::mount::{Engine, Mount};

/// A certificate that a mount has issued. The cluster does not parse it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuedCertificate {
    /// The content octets of the certificate's serial number.
    pub serial: Bytes,
    /// When the certificate expires, in seconds since 1970.
    pub expiry_s: u64,
    /// The certificate in DER.
    pub der: Bytes,
}
crate::wire_struct!(IssuedCertificate { serial, expiry_s, der });

/// A command about a PKI mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PkiCommand {
    /// The mount.
    pub mount: Name,
    /// The requested operation.
    pub operation: PkiOperation,
}
crate::wire_struct!(PkiCommand { mount, operation });

/// What a [`PkiCommand`] asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PkiOperation {
    /// Lets agents sign with an additional key for the mount's roles, as with the mount's `authority`.
    AddKey(Name),
    /// Removes an additional key from the mount. The key stays in the cluster.
    RemoveKey(Name),
    /// Stores certificates. A certificate whose serial number is already stored is skipped.
    Store(Vec<IssuedCertificate>),
    /// Removes one batch of the certificates that expire before a time. The mount need not exist any more.
    Forget {
        /// Seconds since 1970.
        before_s: u64,
    },
    /// Asks for the mount's additional keys.
    ShowKeys,
    /// Asks for the certificate with a serial number, if it is stored.
    Show(Bytes),
    /// Asks for a page of serial numbers.
    List {
        /// List the serial numbers after this one.
        after: Bytes,
    },
    /// Asks how many certificates [`PkiOperation::Forget`] would remove.
    CountExpiring {
        /// Seconds since 1970.
        before_s: u64,
    },
}
crate::wire_enum!(PkiOperation {
    1 => AddKey(key),
    2 => RemoveKey(key),
    3 => Store(certificates),
    4 => Forget { before_s },
    5 => ShowKeys,
    6 => Show(serial),
    7 => List { after },
    8 => CountExpiring { before_s },
});

impl PkiCommand {
    /// The name, below the mount, of the key that policies see as the resource.
    pub(crate) const fn resource(&self) -> &'static str {
        match self.operation {
            PkiOperation::AddKey(_) | PkiOperation::RemoveKey(_) | PkiOperation::ShowKeys => "mount",
            PkiOperation::Store(_)
            | PkiOperation::Forget { .. }
            | PkiOperation::Show(_)
            | PkiOperation::List { .. }
            | PkiOperation::CountExpiring { .. } => "certs",
        }
    }
}

fn check_serial(serial: &Bytes) -> Result<(), Refusal> {
    if serial.0.len() > limits::SERIAL_NUMBER_BYTES {
        let message = format!("a serial number has at most {} bytes", limits::SERIAL_NUMBER_BYTES);
        return Err(Refusal::new(ErrorCode::InvalidArgument, message));
    }
    Ok(())
}

impl Area for PkiCommand {
    fn properties(&self) -> Properties {
        let change = |name, role| row(name, Path::Ordered, About::Mount, Effect::Neutral, Access::Roles(role));
        let read = |name| {
            row(name, Path::Read, About::Mount, Effect::Neutral, Access::Roles(&Role::ALL)).decided_as("show key")
        };
        match self.operation {
            PkiOperation::AddKey(_) => change("add mount key", &[Role::KeyAdmin]).decided_as("change authority mount"),
            PkiOperation::RemoveKey(_) => {
                let removal = change("remove mount key", &[Role::KeyAdmin]).decided_as("change authority mount");
                Properties { effect: Effect::Restricts(Enforcers::Readers), ..removal }
            }
            PkiOperation::Store(_) => change("store certificates", &[Role::Signer]).decided_as("sign"),
            PkiOperation::Forget { .. } => {
                change("forget certificates", &[Role::KeyAdmin]).decided_as("set key policy")
            }
            PkiOperation::ShowKeys => {
                row("list mount keys", Path::Read, About::Cluster, Effect::Neutral, Access::Always)
            }
            PkiOperation::Show(_) => read("show certificate"),
            PkiOperation::List { .. } | PkiOperation::CountExpiring { .. } => read("list certificates"),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        Mount::new(self.mount.clone(), Engine::Pki).check()?;
        match &self.operation {
            PkiOperation::Store(certificates) if certificates.len() > limits::CERTIFICATES_PER_REQUEST => {
                let message = format!("a request stores at most {} certificates", limits::CERTIFICATES_PER_REQUEST);
                Err(Refusal::new(ErrorCode::TooLarge, message))
            }
            PkiOperation::Store(certificates) if certificates.iter().any(|one| one.serial.0.is_empty()) => {
                Err(Refusal::new(ErrorCode::InvalidArgument, "a serial number is empty"))
            }
            PkiOperation::Store(certificates) => certificates.iter().try_for_each(|one| check_serial(&one.serial)),
            PkiOperation::Show(serial) | PkiOperation::List { after: serial } => check_serial(serial),
            _ => Ok(()),
        }
    }

    fn describe(&self) -> Description {
        let what = match &self.operation {
            PkiOperation::AddKey(key) => format!("its pki roles may sign with key `{key}`"),
            PkiOperation::RemoveKey(key) => format!("without key `{key}`"),
            PkiOperation::Store(certificates) => match certificates.as_slice() {
                [one] => format!("certificate {}", hex::encode(&one.serial.0)),
                all => format!("{} certificates", all.len()),
            },
            PkiOperation::Forget { before_s: u64::MAX } => "certificates of any expiry".to_owned(),
            PkiOperation::Forget { before_s } => {
                format!("certificates that expire before {}", crate::base::date::rfc3339(before_s.saturating_mul(1000)))
            }
            PkiOperation::ShowKeys
            | PkiOperation::Show(_)
            | PkiOperation::List { .. }
            | PkiOperation::CountExpiring { .. } => return Description::default(),
        };
        Description::new(format!("mount `{}`: {what}", self.mount)).naming(&self.mount)
    }

    fn event(&self) -> Option<Kind> {
        None
    }
}
