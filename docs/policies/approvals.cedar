// Destroying a key needs approval from two custodians other than the requester.
@approval("2 of custodians")
forbid (principal, action == Action::"destroy key", resource);
