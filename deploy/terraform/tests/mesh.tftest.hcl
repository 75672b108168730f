# `terraform init && terraform test`: makes a whole mesh of mocks. It needs Terraform 1.11 and the provider, and no AWS account.

mock_provider "aws" {
  mock_data "aws_caller_identity" {
    defaults = { account_id = "123456789012" }
  }
  mock_data "aws_iam_policy_document" {
    defaults = { json = "{}" }
  }
}

variables {
  mesh          = "prod"
  image         = { us-east-1 = "a/mesh:1", us-west-2 = "b/mesh:1", eu-central-1 = "c/mesh:1" }
  mesh_networks = ["10.0.0.0/8"]
  service       = { prefix = "shop", hosted_zone = "Z1", record = "api.shop.example.com" }
  regions = {
    us-east-1    = { vpc_id = "vpc-1", subnet_ids = ["subnet-1a", "subnet-1b"], coordinator_address = "10.1.0.10", coordinator_id = 1, agents = ["use1-a", "use1-b"] }
    us-west-2    = { vpc_id = "vpc-2", subnet_ids = ["subnet-2a", "subnet-2b"], coordinator_address = "10.2.0.10", coordinator_id = 2, agents = ["usw2-a", "usw2-b"] }
    eu-central-1 = { vpc_id = "vpc-3", subnet_ids = ["subnet-3a", "subnet-3b"], coordinator_address = "10.3.0.10", coordinator_id = 3, agents = ["euc1-a"] }
  }
}

run "a_mesh_in_three_regions" {
  command = plan
  assert {
    condition     = length(output.configurations) == 8 && length(output.secrets) == 8
    error_message = "Three coordinators and five agents each have a configuration and a secret."
  }
  assert {
    condition     = strcontains(output.configurations["coordinator-2"], "{ id = 3, address = \"10.3.0.10:7001\", region = \"eu-central-1\" }")
    error_message = "Every coordinator lists all initial members."
  }
  assert {
    condition     = length(regexall("\\b(MESH|NAME|NODE_ID|REGION|ADDRESS|INITIAL_MEMBERS|COORDINATORS)\\b", join("", values(output.configurations)))) == 0
    error_message = "No placeholder is left in a configuration."
  }
}

run "two_regions_are_no_mesh" {
  command = plan
  variables {
    regions = {
      us-east-1 = { vpc_id = "vpc-1", subnet_ids = ["subnet-1a"], coordinator_address = "10.1.0.10", coordinator_id = 1, agents = ["use1-a"] }
      us-west-2 = { vpc_id = "vpc-2", subnet_ids = ["subnet-2a"], coordinator_address = "10.2.0.10", coordinator_id = 2, agents = ["usw2-a"] }
    }
  }
  expect_failures = [var.regions]
}

run "an_id_is_given_once" {
  command = plan
  variables {
    regions = {
      us-east-1    = { vpc_id = "vpc-1", subnet_ids = ["subnet-1a"], coordinator_address = "10.1.0.10", coordinator_id = 1, agents = [] }
      us-west-2    = { vpc_id = "vpc-2", subnet_ids = ["subnet-2a"], coordinator_address = "10.2.0.10", coordinator_id = 1, agents = [] }
      eu-central-1 = { vpc_id = "vpc-3", subnet_ids = ["subnet-3a"], coordinator_address = "10.3.0.10", coordinator_id = 3, agents = [] }
    }
  }
  expect_failures = [var.regions]
}

run "a_policy_of_one_region_is_refused" {
  command = plan
  variables {
    service_policies = { shop = "{\"Version\": \"2012-10-17\", \"Statement\": []}" }
  }
  expect_failures = [var.service_policies]
}

run "agents_that_may_act_need_a_policy" {
  command = plan
  variables {
    service = null
    may_act = true
  }
  expect_failures = [var.may_act]
}
