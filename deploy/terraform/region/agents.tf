# Agents run on Fargate. Each has a directory of its own on a file system that outlives its tasks: an agent that forgot what it
# promised must not go on under its name. Its lock keeps a second task with the same name from starting beside the first.

resource "aws_efs_file_system" "agents" {
  # checkov:skip=CKV_AWS_184:AWS's own key encrypts it. A key of your own that is disabled would stop the mesh.
  region    = var.region
  encrypted = true
  tags      = { Name = "${local.name}-agents" }
  lifecycle {
    prevent_destroy = true
  }
}

# Counted, since the id of a subnet that is made in the same apply is not known while planning.
resource "aws_efs_mount_target" "agents" {
  count           = length(var.subnet_ids)
  region          = var.region
  file_system_id  = aws_efs_file_system.agents.id
  subnet_id       = var.subnet_ids[count.index]
  security_groups = [aws_security_group.state.id]
}

resource "aws_efs_access_point" "agent" {
  for_each       = var.agents
  region         = var.region
  file_system_id = aws_efs_file_system.agents.id
  posix_user {
    uid = 65532
    gid = 65532
  }
  root_directory {
    path = "/${each.key}"
    creation_info {
      owner_uid   = 65532
      owner_gid   = 65532
      permissions = "0700"
    }
  }
}

locals {
  agent_tasks = {
    for agent in var.agents : agent => jsondecode(replace(replace(replace(replace(replace(replace(
      file("${path.module}/../../ecs/agent.json"),
      "IMAGE", var.image), "SECRET", aws_secretsmanager_secret.files[agent].arn),
      "LOG_GROUP", aws_cloudwatch_log_group.this.name), "REGION", var.region), "NAME", agent),
    "MESH-", "${local.name}-"))
  }
}

resource "aws_ecs_task_definition" "agent" {
  for_each                 = local.agent_tasks
  region                   = var.region
  family                   = each.value.family
  requires_compatibilities = each.value.requiresCompatibilities
  network_mode             = each.value.networkMode
  cpu                      = each.value.cpu
  memory                   = each.value.memory
  task_role_arn            = aws_iam_role.agent.arn
  execution_role_arn       = aws_iam_role.execution[each.key].arn
  container_definitions    = jsonencode(each.value.containerDefinitions)
  runtime_platform {
    cpu_architecture        = each.value.runtimePlatform.cpuArchitecture
    operating_system_family = each.value.runtimePlatform.operatingSystemFamily
  }
  volume {
    name = each.value.volumes[0].name
    efs_volume_configuration {
      file_system_id     = aws_efs_file_system.agents.id
      transit_encryption = "ENABLED"
      authorization_config {
        access_point_id = aws_efs_access_point.agent[each.key].id
        iam             = "DISABLED"
      }
    }
  }
}

resource "aws_ecs_service" "agent" {
  for_each        = var.agents
  region          = var.region
  name            = each.key
  cluster         = aws_ecs_cluster.this.id
  task_definition = aws_ecs_task_definition.agent[each.key].arn
  launch_type     = "FARGATE"
  desired_count   = 1
  # The old task ends before the new one starts: there is one agent of a name.
  deployment_minimum_healthy_percent = 0
  deployment_maximum_percent         = 100
  availability_zone_rebalancing      = "DISABLED"
  # ECS would stop each agent that the load balancer finds without a session: all of them, while the coordinators are lost. An agent
  # that starts has no lease, so the region could not write any more. It ignores the health checks for the longest time there is.
  health_check_grace_period_seconds = 2147483647
  network_configuration {
    subnets         = var.subnet_ids
    security_groups = [aws_security_group.agent.id]
  }
  load_balancer {
    target_group_arn = aws_lb_target_group.lease.arn
    container_name   = "mesh-agent"
    container_port   = 9180
  }
  depends_on = [aws_efs_mount_target.agents, aws_lb_listener.lease]
}
