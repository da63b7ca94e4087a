// Build machines may sign with release keys from Monday to Friday, 08:00 to 18:00 UTC.
// Do not also give them the signer role on these keys: it applies at all hours.
permit (principal in Group::"ci", action == Action::"sign", resource)
when { resource.name like "release-*" }
when { context.weekday <= 5 && context.clock >= 800 && context.clock < 1800 };

// Signing by key name also needs permission to look up the key.
permit (principal in Group::"ci", action == Action::"show key", resource)
when { resource.name like "release-*" };
