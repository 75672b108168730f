# One region, as planned: what the agents may do, and what ECS gets of deploy/ecs.

mock_provider "aws" {
  mock_data "aws_caller_identity" {
    defaults = { account_id = "123456789012" }
  }
  mock_data "aws_iam_policy_document" {
    defaults = { json = "{}" }
  }
  # Known while planning, so that values derived from it can be checked.
  mock_resource "aws_secretsmanager_secret" {
    override_during = plan
    defaults        = { arn = "arn:aws:secretsmanager:us-east-1:123456789012:secret:files" }
  }
  mock_resource "aws_ebs_volume" {
    override_during = plan
    defaults        = { id = "vol-0123" }
  }
}

variables {
  region              = "us-east-1"
  mesh                = "prod"
  image               = "registry/mesh:1"
  vpc_id              = "vpc-1"
  subnet_ids          = ["subnet-1a", "subnet-1b"]
  coordinator_address = "10.1.0.10"
  coordinator_id      = 1
  agents              = ["use1-a", "use1-b"]
  alarm_topics        = []
  mesh_networks       = ["10.0.0.0/8"]
  lease_networks      = ["10.1.0.0/16"]
  metrics_networks    = ["10.9.0.0/16"]
  service             = { prefix = "wiki", hosted_zone = "Z1", record = "api.wiki.example.com" }
  may_act             = true
  instance_type       = "t3.medium"
}

run "agents_may_do_what_deploy_iam_says_for_this_region_and_service" {
  command = plan
  module {
    source = "./region"
  }
  assert {
    condition     = toset(keys(aws_iam_role_policy.agent)) == toset(["observe", "act"])
    error_message = "Two policies, and no other."
  }
  assert {
    condition     = jsondecode(aws_iam_role_policy.agent["act"].policy).Statement[0].Resource == "arn:aws:rds:us-east-1:123456789012:db:wiki-*"
    error_message = "Databases of this service in this region."
  }
  assert {
    condition     = length(regexall("shop|REGION|ACCOUNT|ZONE", join("", [for policy in aws_iam_role_policy.agent : policy.policy]))) == 0
    error_message = "No example's name is left."
  }
}

run "tasks_are_those_of_deploy_ecs" {
  command = plan
  module {
    source = "./region"
  }
  assert {
    condition     = length(regexall("IMAGE|SECRET\"|LOG_GROUP|REGION|NAME", join("", concat([aws_ecs_task_definition.coordinator.container_definitions], [for task in aws_ecs_task_definition.agent : task.container_definitions])))) == 0
    error_message = "No placeholder is left."
  }
  assert {
    condition     = aws_ecs_task_definition.agent["use1-a"].family == "mesh-prod-agent-use1-a"
    error_message = "One family for each agent."
  }
  assert {
    condition     = one(aws_ecs_task_definition.coordinator.placement_constraints).expression == "attribute:mesh.coordinator == 1"
    error_message = "A coordinator runs where its disk is."
  }
  assert {
    condition     = strcontains(aws_instance.coordinator.user_data, "ECS_INSTANCE_ATTRIBUTES={\"mesh.coordinator\": \"1\"}")
    error_message = "Its host says so."
  }
}

run "agents_are_not_stopped_when_the_coordinators_are_lost" {
  command = plan
  module {
    source = "./region"
  }
  assert {
    condition     = alltrue([for service in aws_ecs_service.agent : service.health_check_grace_period_seconds == 2147483647])
    error_message = "The load balancer asks for a session, and ECS stops what it finds unhealthy."
  }
}

run "an_agent_only_looks_until_it_may_act" {
  command = plan
  module {
    source = "./region"
  }
  variables {
    may_act = false
  }
  assert {
    condition     = keys(aws_iam_role_policy.agent) == ["observe"]
    error_message = "Nothing that changes anything."
  }
}
