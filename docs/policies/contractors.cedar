// Contractors lose all access on 1 February 2027, regardless of their roles.
forbid (principal in Group::"contractors", action, resource)
when { context.date >= 20270201 };
