# Every token has this policy, unless it was made without. Write a policy named `default` to replace it.

# A token looks itself up, renews itself and revokes itself.
path "auth/token/lookup-self" { capabilities = ["read"] }
path "auth/token/renew-self" { capabilities = ["update"] }
path "auth/token/revoke-self" { capabilities = ["update"] }

# It asks what it may do.
path "sys/capabilities-self" { capabilities = ["update"] }

# It renews and looks up a lease whose id it knows.
path "sys/renew" { capabilities = ["update"] }
path "sys/leases/renew" { capabilities = ["update"] }
path "sys/leases/lookup" { capabilities = ["update"] }

# It computes hashes.
path "sys/tools/hash" { capabilities = ["update"] }
path "sys/tools/hash/*" { capabilities = ["update"] }
