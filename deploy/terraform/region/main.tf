# One region of the mesh: a coordinator, agents, and what they need.

locals {
  name        = "mesh-${var.mesh}"
  coordinator = "coordinator-${var.coordinator_id}"
  programs    = setunion(var.agents, [local.coordinator])
}

data "aws_caller_identity" "this" {}

resource "aws_ecs_cluster" "this" {
  region = var.region
  name   = local.name
  setting {
    name  = "containerInsights"
    value = "enabled"
  }
}

resource "aws_cloudwatch_log_group" "this" {
  # checkov:skip=CKV_AWS_158:AWS's own key encrypts it.
  region            = var.region
  name              = "/${local.name}"
  retention_in_days = 365
}

# Terraform makes the secrets and never sees what is in them: `meshctl admin pki pack` makes that (docs/admin/deployment.md).
resource "aws_secretsmanager_secret" "files" {
  # checkov:skip=CKV_AWS_149:AWS's own key encrypts it. A key of your own that is disabled would stop the mesh.
  # checkov:skip=CKV2_AWS_57:The programs renew their certificate and key on their own disk. The secret is for the first start.
  for_each    = local.programs
  region      = var.region
  name        = "${local.name}/${each.key}"
  description = "Configuration, certificate and key of ${each.key}, made by `meshctl admin pki pack`."
}
