# A mesh in three regions, with a network of its own (network.tf). Change the regions and address ranges before the first apply.
# docs/admin/deployment.md, "On ECS", shows what comes before and after.
#
# Peering is not transitive. Connect the VPCs of your services, and the machine that runs meshctl, to each of these VPCs.

terraform {
  required_version = ">= 1.9"
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = "~> 6.0"
    }
  }
}

# Each resource names its own region.
provider "aws" {
  region = "eu-central-1"
}

variable "image" {
  description = "Image made by deploy/ecs/Dockerfile, by region."
  type        = map(string)
}

variable "operator_networks" {
  description = "CIDR blocks of the people who use meshctl."
  type        = list(string)
  default     = []
}

variable "service_policies" {
  description = "What `meshctl generate iam FILE --account NUMBER` prints, by the name of the service. Without any the agents can only observe."
  type        = map(string)
  default     = {}
}

locals {
  mesh = "prod"
  regions = {
    us-east-1    = { cidr = "10.1.0.0/16", zones = ["a", "b"], coordinator_id = 1, agents = ["use1-a", "use1-b"] }
    us-west-2    = { cidr = "10.2.0.0/16", zones = ["a", "b"], coordinator_id = 2, agents = ["usw2-a", "usw2-b"] }
    eu-central-1 = { cidr = "10.3.0.0/16", zones = ["a", "b"], coordinator_id = 3, agents = ["euc1-a"] }
  }
}

module "mesh" {
  source = "../.."

  mesh             = local.mesh
  image            = var.image
  mesh_networks    = concat([for region in local.regions : region.cidr], var.operator_networks)
  service_policies = var.service_policies
  may_act          = length(var.service_policies) > 0
  regions = {
    for name, region in local.regions : name => {
      vpc_id = aws_vpc.this[name].id
      # Via the reservations, so that nothing starts in a subnet before it is ready.
      subnet_ids          = [for zone in region.zones : aws_ec2_subnet_cidr_reservation.fixed["${name}${zone}"].subnet_id]
      coordinator_address = cidrhost(local.zones["${name}${region.zones[0]}"].private, 10)
      coordinator_id      = region.coordinator_id
      agents              = region.agents
    }
  }
}

output "configurations" {
  value = module.mesh.configurations
}

output "secrets" {
  value = module.mesh.secrets
}

output "lease_endpoints" {
  value = module.mesh.lease_endpoints
}
