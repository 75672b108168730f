# The lists of networks are few and fixed, so each rule is one resource: a change of one affects no other.

locals {
  # Port, whom it is for, and which security group it is a rule of.
  open = merge(
    { for cidr in var.mesh_networks : "coordinator 7001 ${cidr}" => { group = "coordinator", port = 7001, cidr = cidr } },
    { for cidr in var.metrics_networks : "coordinator 9183 ${cidr}" => { group = "coordinator", port = 9183, cidr = cidr } },
    { for cidr in var.mesh_networks : "agent 9181 ${cidr}" => { group = "agent", port = 9181, cidr = cidr } },
    { for cidr in var.metrics_networks : "agent 9182 ${cidr}" => { group = "agent", port = 9182, cidr = cidr } },
    { for cidr in var.lease_networks : "lease 9180 ${cidr}" => { group = "lease", port = 9180, cidr = cidr } },
  )
  groups = {
    coordinator = aws_security_group.coordinator.id
    agent       = aws_security_group.agent.id
    lease       = aws_security_group.lease.id
  }
}

resource "aws_security_group" "coordinator" {
  region      = var.region
  name        = "${local.name}-coordinator"
  description = "Coordinators: the other programs and meshctl dial them"
  vpc_id      = var.vpc_id
}

resource "aws_security_group" "agent" {
  region      = var.region
  name        = "${local.name}-agent"
  description = "Agents: other regions agents ask them for promises"
  vpc_id      = var.vpc_id
}

resource "aws_security_group" "lease" {
  region      = var.region
  name        = "${local.name}-lease"
  description = "Load balancer of the lease endpoint"
  vpc_id      = var.vpc_id
}

resource "aws_security_group" "state" {
  region      = var.region
  name        = "${local.name}-state"
  description = "The agents file system"
  vpc_id      = var.vpc_id
}

resource "aws_vpc_security_group_ingress_rule" "open" {
  for_each          = local.open
  region            = var.region
  security_group_id = local.groups[each.value.group]
  description       = each.key
  ip_protocol       = "tcp"
  from_port         = each.value.port
  to_port           = each.value.port
  cidr_ipv4         = each.value.cidr
}

# The load balancer polls 9182 whether the agent has a session, and sends requests to 9180.
resource "aws_vpc_security_group_ingress_rule" "agent_from_lease" {
  for_each                     = toset(["9180", "9182"])
  region                       = var.region
  security_group_id            = aws_security_group.agent.id
  description                  = "lease endpoint and its health check"
  ip_protocol                  = "tcp"
  from_port                    = tonumber(each.key)
  to_port                      = tonumber(each.key)
  referenced_security_group_id = aws_security_group.lease.id
}

resource "aws_vpc_security_group_ingress_rule" "state_from_agent" {
  region                       = var.region
  security_group_id            = aws_security_group.state.id
  description                  = "NFS from the agents"
  ip_protocol                  = "tcp"
  from_port                    = 2049
  to_port                      = 2049
  referenced_security_group_id = aws_security_group.agent.id
}

# Agents probe whatever a manifest names, and AWS's own addresses change.
resource "aws_vpc_security_group_egress_rule" "out" {
  for_each          = local.groups
  region            = var.region
  security_group_id = each.value
  description       = "to the mesh, AWS and the checks of manifests"
  ip_protocol       = "-1"
  cidr_ipv4         = "0.0.0.0/0"
}
