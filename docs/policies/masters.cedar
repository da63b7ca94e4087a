// Only custodians may sign with master keys. Signing and the changes listed below need approval from two custodians
// other than the requester. Without this policy, any signer may sign with one approval.
forbid (principal, action == Action::"sign", resource)
when { resource.class == "master" }
unless { principal in Group::"custodians" };

@approval("2 of custodians")
forbid (principal, action in [
  Action::"sign",
  Action::"create key", Action::"rotate key", Action::"set key policy", Action::"resume key", Action::"destroy key", Action::"reshare key"
], resource)
when { resource.class == "master" };
