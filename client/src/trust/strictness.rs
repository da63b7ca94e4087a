//! Whether the cluster is strict, and the pin by which a client knows the right switch (`docs/spec/strict.md`, The
//! switch).

use std::sync::Arc;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::internal::strict::{Pin, SharedScope, Strictness, VoucherScope};
use symbolon_protocol::membership::Followed;

use super::{Trust, bad};
use crate::base::error::Error;
use crate::base::lock;

impl Trust {
    /// Whether the verified chain or a pin shows the cluster to be strict. Any release may change this.
    #[doc(hidden)]
    #[must_use]
    pub fn strictness(&self) -> Strictness {
        Strictness::from_flag(self.is_strict() || self.has_pin())
    }

    /// Whether the verified chain is strict, so that vouchers can be checked. A pin alone does not make it so.
    pub(crate) fn is_strict(&self) -> bool {
        self.scope().is_some()
    }

    /// Whose vouchers count, if the cluster is strict.
    pub(crate) fn scope(&self) -> Option<&VoucherScope> {
        self.scope.get()
    }

    pub(crate) fn shared_scope(&self) -> SharedScope {
        Arc::clone(&self.scope)
    }

    pub(crate) fn has_pin(&self) -> bool {
        self.pin.get().is_some()
    }

    /// Accepts no chain from now on but one whose switch has this pin, which `symbolon cluster strict status` shows.
    ///
    /// A client that has followed the switch remembers it in its state directory. Any other needs the pin, since
    /// whoever breaks the curve can forge a switch, or hide it.
    ///
    /// # Errors
    /// `invalid_argument` if the text is no pin, and `wrong_cluster` if what this client knows contradicts it.
    pub fn pin_switch(&self, pin: &str) -> Result<(), Error> {
        let pin: Pin = pin.parse().map_err(|error| Error::new(ErrorCode::InvalidArgument, format!("{error}")))?;
        let followed = lock(&self.followed);
        let is_open = followed.voucher_scope().is_none() && followed.version() < pin.version();
        if (is_open || followed.pin() == Some(pin)) && *self.pin.get_or_init(|| pin) == pin {
            return Ok(());
        }
        if Strictness::of(&self.genesis).is_strict() {
            let message = "the pin does not match this cluster, which was created strict and has none";
            let hint = "remove the pin from --strict-pin, SYMBOLON_STRICT_PIN and the profile";
            return Err(Error::new(ErrorCode::WrongCluster, message).with_hint(hint));
        }
        let message = "the pin does not match the genesis file, or the changes of members that this machine has saved";
        let reset = self.memory.as_ref().map(|folder| format!("; if it is right, delete {}", folder.display()));
        let hint = format!(
            "compare it with an administrator's `symbolon cluster strict status`, since a restored cluster has none{}",
            reset.unwrap_or_default()
        );
        Err(Error::new(ErrorCode::WrongCluster, message).with_hint(hint))
    }

    pub(super) fn lacks_pinned_switch(&self, followed: &Followed) -> bool {
        self.pin.get().is_some_and(|pin| followed.pin() != Some(*pin))
    }

    /// Keeps a chain that lacks the pinned switch only while further links may still lead to it. Such a chain may be
    /// forged, so it is never saved.
    pub(super) fn await_switch(
        &self,
        followed: &mut Followed,
        taken: Result<usize, Refusal>,
    ) -> Result<usize, Refusal> {
        let is_short = followed.pin().is_none() && self.pin.get().is_some_and(|pin| followed.version() < pin.version());
        if is_short && taken.is_ok() {
            return taken;
        }
        *followed = Followed::genesis(&self.genesis);
        taken.and(Err(bad("shows changes of the members that do not have the given pin")))
    }
}
