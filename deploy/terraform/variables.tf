variable "mesh" {
  description = "Name of the mesh, as in `meshctl admin pki init --mesh`."
  type        = string
  validation {
    condition     = can(regex("^[a-z][a-z0-9-]{0,15}$", var.mesh))
    error_message = "Use up to 16 characters: a-z, 0-9 and '-'. AWS limits the names that are made of it."
  }
}

variable "image" {
  description = "Image made by deploy/ecs/Dockerfile, by digest or by a tag that is never moved. Each region pulls it: a registry in one region fails with that region."
  type        = map(string)
}

variable "regions" {
  description = "One coordinator and the named agents in each of 3 or 5 regions. The VPCs must be connected (peering, Transit Gateway)."
  type = map(object({
    vpc_id = string
    # Private, with a way to ECR, Secrets Manager and CloudWatch Logs (NAT or endpoints), in at least two zones.
    subnet_ids = list(string)
    # The coordinator's own address, in the first subnet. The other programs dial it, so it stays when the instance is replaced.
    coordinator_address = string
    # Never used again after a disk is lost.
    coordinator_id = number
    # Two in a region that can serve, one in a witness region.
    agents = list(string)
    # SNS topic for alarms, in this region.
    alarm_topic = optional(string)
  }))
  validation {
    condition     = contains([3, 5], length(var.regions))
    error_message = "A mesh has 3 or 5 coordinators, each in a region of its own."
  }
  validation {
    condition     = length(distinct([for region in var.regions : region.coordinator_id])) == length(var.regions)
    error_message = "Each coordinator needs an id of its own."
  }
}

variable "mesh_networks" {
  description = "CIDR blocks of the programs and of the people who use meshctl: they may reach coordinators and agents. All connections are authenticated (mutual TLS)."
  type        = list(string)
}

variable "lease_networks" {
  description = "CIDR blocks of the proxies and load balancers that poll the lease endpoint. Plain HTTP."
  type        = list(string)
  default     = []
}

variable "metrics_networks" {
  description = "CIDR blocks of Prometheus. Plain HTTP."
  type        = list(string)
  default     = []
}

variable "service" {
  description = "What the agents may touch, in place of the names in deploy/iam: prefix of the resources, hosted zone, record."
  type = object({
    prefix      = string
    hosted_zone = string
    record      = string
  })
  default = null
}

variable "service_policies" {
  description = "What `meshctl generate iam FILE --account NUMBER` prints, by the name of the service. Aurora, ElastiCache, Auto Scaling and Lambda need it."
  type        = map(string)
  default     = {}
  validation {
    condition = alltrue([
      for printed in var.service_policies :
      try(alltrue([for region, policy in jsondecode(printed) : contains(keys(var.regions), region) && can(policy.Statement)]), false)
    ])
    error_message = "Pass what `meshctl generate iam FILE` prints without --region. Each region of the service must be in `regions`."
  }
}

variable "may_act" {
  description = "Attach `service_policies`, and deploy/iam/agent-act.json for `service`. Needed before `meshctl service enable`; until then the agents can only observe."
  type        = bool
  default     = false
  validation {
    condition     = !var.may_act || var.service != null || length(var.service_policies) > 0
    error_message = "Say what the agents may change: set `service_policies` or `service`."
  }
}

variable "instance_type" {
  description = "Of the coordinators' hosts."
  type        = string
  default     = "t3.medium"
}
