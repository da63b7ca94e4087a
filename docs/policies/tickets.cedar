// Changing a key tagged env=prod needs a ticket: symbolon --context ticket=OPS-1234 key rotate ...
forbid (principal, action in Action::"key-admin", resource)
when { resource.hasTag("env") && resource.getTag("env") == "prod" }
unless { action == Action::"show key" || (context.request.hasTag("ticket") && context.request.getTag("ticket") like "OPS-*") };
