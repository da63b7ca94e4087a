// Only operators may change the membership. The admin role is not enough.
forbid (principal, action in Action::"members", resource)
unless { principal in Role::"operator" };
