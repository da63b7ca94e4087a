// Changes to rules, membership, state version, administrators and clients need approval from two custodians.
@approval("2 of custodians")
forbid (principal, action in [
  Action::"rules", Action::"members", Action::"upgrade cluster",
  Action::"appoint", Action::"dismiss", Action::"add client", Action::"remove client"
], resource);
