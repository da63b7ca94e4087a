// Nobody alone ends, moves or replaces a key, or changes who may. One administrator can still suspend a key at once.
@approval("1 of approvers")
forbid (principal, action in [
  Action::"destroy key", Action::"revoke key", Action::"reshare key", Action::"rotate key", Action::"set key policy",
  Action::"rules", Action::"members", Action::"appoint", Action::"dismiss", Action::"add client", Action::"add credential"
], resource);

// From state version 2: nobody alone changes the custodians, excludes a key from backups, or discards usage records.
// One administrator can still remove the backup service's client, which raises an alarm.
@approval("1 of approvers")
forbid (principal, action in [Action::"set custodians", Action::"exclude from backups", Action::"trim usage log"], resource);

// From state version 3: nobody alone changes a cluster setting, or puts a version to use without its backup.
@approval("1 of approvers")
forbid (principal, action in [Action::"change settings", Action::"promote staged version"], resource);
