// A client that manages a key may not sign with it.
forbid (principal, action == Action::"sign", resource)
when { principal in Role::"key-admin" || principal in Role::"admin" };
