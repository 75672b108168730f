output "configurations" {
  description = "Configuration file of each program, by its name: to be packed with its certificate into its secret (docs/admin/deployment.md)."
  value = merge(
    {
      for name, region in var.regions : "coordinator-${region.coordinator_id}" => replace(replace(replace(replace(replace(replace(
        file("${path.module}/../ecs/coordinator.toml"),
        "MESH", var.mesh), "NODE_ID", region.coordinator_id), "REGION", name), "ADDRESS", region.coordinator_address),
      "INITIAL_MEMBERS", local.initial_members), "NAME", "coordinator-${region.coordinator_id}")
    },
    merge([
      for name, region in var.regions : {
        for agent in region.agents : agent => replace(replace(replace(replace(
          file("${path.module}/../ecs/agent.toml"),
          "MESH", var.mesh), "REGION", name), "COORDINATORS", join(", ", [for address in values(local.coordinators) : "\"${address}\""])),
        "NAME", agent)
      }
    ]...)
  )
}

output "secrets" {
  description = "Secret of each program, by its name: its region and ARN."
  value       = merge([for name, region in module.region : { for program, arn in region.secrets : program => { region = name, arn = arn } }]...)
}

output "lease_endpoints" {
  description = "Where proxies of each region poll the lease: http://NAME:9180/v1/lease/SERVICE."
  value       = { for name, region in module.region : name => region.lease_endpoint }
}
