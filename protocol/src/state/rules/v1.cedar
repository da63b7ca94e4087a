// The roles. They hold in every cluster, beside the policies that are put there, and cannot be removed.

@id("role:anybody")
permit (principal, action in Action::"anybody", resource);

@id("role:admin")
permit (principal in Role::"admin", action, resource);

@id("role:key-admin")
permit (principal in Role::"key-admin", action in Action::"key-admin", resource);

@id("role:signer")
permit (principal in Role::"signer", action in Action::"signer", resource);

@id("role:auditor")
permit (principal in Role::"auditor", action in Action::"auditor", resource);

@id("role:operator")
permit (principal in Role::"operator", action in Action::"operator", resource);

// Whoever follows the members of the cluster from genesis knows administrators and operators, but no policies: others cannot be
// permitted what changes the membership.
@id("role:members")
forbid (principal, action in Action::"members", resource)
unless { principal in Role::"admin" || principal in Role::"operator" };

@id("role:appoint")
forbid (principal, action in [Action::"appoint", Action::"dismiss"], resource)
unless { principal in Role::"admin" };

// Other keys rest on a master key: nobody signs with one alone, nor takes the class from it, gives it to other holders or destroys it.
@id("role:master")
@approval("1 of custodians")
forbid (principal, action in [Action::"sign", Action::"set key policy", Action::"rotate key", Action::"reshare key", Action::"destroy key"], resource)
when { resource.class == "master" };
