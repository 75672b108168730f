# Three kinds of role. What an agent may do is exactly deploy/iam, with this region's names in place of the examples, and what
# `meshctl generate iam` printed.

locals {
  policies = merge(
    { observe = file("${path.module}/../../iam/agent-observe.json") },
    var.may_act && var.service != null ? {
      act = replace(replace(replace(
        file("${path.module}/../../iam/agent-act.json"),
      "ZONE", var.service.hosted_zone), "shop-prod", var.service.prefix), "api.shop.example.com", var.service.record)
    } : {},
  )
  assume = {
    tasks     = "ecs-tasks.amazonaws.com"
    instances = "ec2.amazonaws.com"
  }
}

data "aws_iam_policy_document" "assume" {
  for_each = local.assume
  statement {
    actions = ["sts:AssumeRole"]
    principals {
      type        = "Service"
      identifiers = [each.value]
    }
  }
}

# What the agents are. Coordinators have no such role: they call no cloud.
resource "aws_iam_role" "agent" {
  name               = "${local.name}-agent-${var.region}"
  assume_role_policy = data.aws_iam_policy_document.assume["tasks"].json
}

resource "aws_iam_role_policy" "agent" {
  for_each = local.policies
  name     = each.key
  role     = aws_iam_role.agent.name
  policy   = replace(replace(each.value, "REGION", var.region), "ACCOUNT", data.aws_caller_identity.this.account_id)
}

# Managed policies: all inline policies of a role together may have only 10,240 characters.
resource "aws_iam_policy" "service" {
  for_each = var.may_act ? var.service_policies : {}
  name     = "${local.name}-${each.key}-${var.region}"
  policy   = each.value
}

resource "aws_iam_role_policy_attachment" "service" {
  for_each   = aws_iam_policy.service
  role       = aws_iam_role.agent.name
  policy_arn = each.value.arn
}

# What ECS uses to start a task: the image, the log, the program's own secret.
resource "aws_iam_role" "execution" {
  for_each           = local.programs
  name               = "${local.name}-start-${each.key}"
  assume_role_policy = data.aws_iam_policy_document.assume["tasks"].json
}

resource "aws_iam_role_policy_attachment" "execution" {
  for_each   = local.programs
  role       = aws_iam_role.execution[each.key].name
  policy_arn = "arn:aws:iam::aws:policy/service-role/AmazonECSTaskExecutionRolePolicy"
}

data "aws_iam_policy_document" "secret" {
  for_each = local.programs
  statement {
    actions   = ["secretsmanager:GetSecretValue"]
    resources = [aws_secretsmanager_secret.files[each.key].arn]
  }
}

resource "aws_iam_role_policy" "secret" {
  for_each = local.programs
  name     = "secret"
  role     = aws_iam_role.execution[each.key].name
  policy   = data.aws_iam_policy_document.secret[each.key].json
}

# What the coordinator's host is: a member of the ECS cluster. Its containers cannot reach it (see coordinator.tf).
resource "aws_iam_role" "host" {
  name               = "${local.name}-host-${var.region}"
  assume_role_policy = data.aws_iam_policy_document.assume["instances"].json
}

resource "aws_iam_role_policy_attachment" "host" {
  role       = aws_iam_role.host.name
  policy_arn = "arn:aws:iam::aws:policy/service-role/AmazonEC2ContainerServiceforEC2Role"
}

resource "aws_iam_instance_profile" "host" {
  name = aws_iam_role.host.name
  role = aws_iam_role.host.name
}
