# A coordinator keeps its promises on its disk and is dialled at a fixed address. Fargate offers neither: the EBS volume of a
# service's task is new for each task and deleted with it. So it runs on an instance whose volume and network interface are
# resources of their own, and outlive the instance.

data "aws_subnet" "coordinator" {
  region = var.region
  id     = var.subnet_ids[0]
}

data "aws_ssm_parameter" "ami" {
  region = var.region
  name   = "/aws/service/ecs/optimized-ami/amazon-linux-2023/recommended/image_id"
}

resource "aws_network_interface" "coordinator" {
  region          = var.region
  description     = "${local.name} ${local.coordinator}"
  subnet_id       = var.subnet_ids[0]
  private_ips     = [var.coordinator_address]
  security_groups = [aws_security_group.coordinator.id]
}

resource "aws_ebs_volume" "coordinator" {
  # checkov:skip=CKV_AWS_189:AWS's own key encrypts it. A key of your own that is disabled would stop the mesh.
  region            = var.region
  availability_zone = data.aws_subnet.coordinator.availability_zone
  type              = "gp3"
  size              = 20
  encrypted         = true
  final_snapshot    = true
  tags              = { Name = "${local.name}-${local.coordinator}" }
  lifecycle {
    # An empty disk under this id would never take part again.
    prevent_destroy = true
  }
}

resource "aws_instance" "coordinator" {
  region               = var.region
  ami                  = data.aws_ssm_parameter.ami.insecure_value
  instance_type        = var.instance_type
  iam_instance_profile = aws_iam_instance_profile.host.name
  ebs_optimized        = true
  monitoring           = true
  primary_network_interface {
    network_interface_id = aws_network_interface.coordinator.id
  }
  metadata_options {
    http_tokens = "required"
    # One hop ends at the host: the containers get no credentials.
    http_put_response_hop_limit = 1
  }
  root_block_device {
    encrypted = true
  }
  user_data = replace(replace(replace(
    file("${path.module}/host.sh"),
    "CLUSTER", aws_ecs_cluster.this.name), "NODE_ID", var.coordinator_id),
  "VOLUME", replace(aws_ebs_volume.coordinator.id, "-", ""))
  tags = { Name = "${local.name}-${local.coordinator}" }
  lifecycle {
    # A new image of the host must not replace all coordinators at once: README.md shows how to do it one by one.
    ignore_changes = [ami, user_data]
  }
}

resource "aws_volume_attachment" "coordinator" {
  region                         = var.region
  device_name                    = "/dev/sdm"
  instance_id                    = aws_instance.coordinator.id
  volume_id                      = aws_ebs_volume.coordinator.id
  stop_instance_before_detaching = true
}

locals {
  coordinator_task = jsondecode(replace(replace(replace(replace(replace(replace(
    file("${path.module}/../../ecs/coordinator.json"),
    "IMAGE", var.image), "SECRET", aws_secretsmanager_secret.files[local.coordinator].arn),
    "LOG_GROUP", aws_cloudwatch_log_group.this.name), "REGION", var.region), "NAME", var.coordinator_id),
  "MESH-", "${local.name}-"))
}

resource "aws_ecs_task_definition" "coordinator" {
  region                   = var.region
  family                   = local.coordinator_task.family
  requires_compatibilities = local.coordinator_task.requiresCompatibilities
  network_mode             = local.coordinator_task.networkMode
  cpu                      = local.coordinator_task.cpu
  memory                   = local.coordinator_task.memory
  execution_role_arn       = aws_iam_role.execution[local.coordinator].arn
  container_definitions    = jsonencode(local.coordinator_task.containerDefinitions)
  volume {
    name      = local.coordinator_task.volumes[0].name
    host_path = local.coordinator_task.volumes[0].host.sourcePath
  }
  placement_constraints {
    type       = local.coordinator_task.placementConstraints[0].type
    expression = local.coordinator_task.placementConstraints[0].expression
  }
}

resource "aws_ecs_service" "coordinator" {
  region          = var.region
  name            = local.coordinator
  cluster         = aws_ecs_cluster.this.id
  task_definition = aws_ecs_task_definition.coordinator.arn
  launch_type     = "EC2"
  desired_count   = 1
  # The old task ends before the new one starts: they share a disk.
  deployment_minimum_healthy_percent = 0
  deployment_maximum_percent         = 100
  availability_zone_rebalancing      = "DISABLED"
  depends_on                         = [aws_volume_attachment.coordinator]
}
