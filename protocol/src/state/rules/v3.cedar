
// `client add --role backup` makes a client an auditor and adds it to this group.
@id("role:backup")
permit (principal in Group::"symbolon/backup", action in Action::"backups", resource);
