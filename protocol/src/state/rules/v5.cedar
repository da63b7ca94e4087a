
@id("role:digest-signer-ml-dsa")
permit (principal in Role::"digest-signer", action in [Action::"digest-signer", Action::"sign", Action::"show key"], resource)
when { resource.suite like "ml-dsa-*" };
