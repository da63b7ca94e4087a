
// `client add --role backup` makes a client an auditor and adds it to this group.
@id("role:backup")
permit (principal in Group::"symbolon/backup", action in Action::"backups", resource);

@id("role:digest-signer-rsa")
permit (principal in Role::"digest-signer", action in [Action::"digest-signer", Action::"sign", Action::"show key"], resource)
when { resource.suite == "rsa" };
