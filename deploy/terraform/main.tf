locals {
  coordinators = { for name, region in var.regions : name => "${region.coordinator_address}:7001" }
  initial_members = join(", ", [
    for name, region in var.regions :
    "{ id = ${region.coordinator_id}, address = \"${local.coordinators[name]}\", region = \"${name}\" }"
  ])
  service_policies = { for service, printed in var.service_policies : service => jsondecode(printed) }
}

module "region" {
  source   = "./region"
  for_each = var.regions

  region              = each.key
  mesh                = var.mesh
  image               = var.image[each.key]
  vpc_id              = each.value.vpc_id
  subnet_ids          = each.value.subnet_ids
  coordinator_address = each.value.coordinator_address
  coordinator_id      = each.value.coordinator_id
  agents              = toset(each.value.agents)
  alarm_topics        = each.value.alarm_topic == null ? [] : [each.value.alarm_topic]
  mesh_networks       = var.mesh_networks
  lease_networks      = var.lease_networks
  metrics_networks    = var.metrics_networks
  service             = var.service
  service_policies    = { for service, regions in local.service_policies : service => jsonencode(regions[each.key]) if can(regions[each.key]) }
  may_act             = var.may_act
  instance_type       = var.instance_type
}
