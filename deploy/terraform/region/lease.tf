# The lease endpoint of the region, for proxies on the writer's path. Only agents with a session get questions. While no agent
# has one (all coordinators are lost) the load balancer polls all of them, and a region that has its lease still gets status 200.

resource "aws_lb" "lease" {
  # checkov:skip=CKV_AWS_91:A network load balancer writes access logs to S3 only for TLS listeners, and this one has none.
  region                           = var.region
  name                             = "${local.name}-lease"
  internal                         = true
  load_balancer_type               = "network"
  subnets                          = var.subnet_ids
  security_groups                  = [aws_security_group.lease.id]
  enable_cross_zone_load_balancing = true
  enable_deletion_protection       = true
}

resource "aws_lb_target_group" "lease" {
  region               = var.region
  name                 = "${local.name}-lease"
  port                 = 9180
  protocol             = "TCP"
  target_type          = "ip"
  vpc_id               = var.vpc_id
  deregistration_delay = "5"
  health_check {
    protocol            = "HTTP"
    port                = "9182"
    path                = "/readyz"
    matcher             = "200"
    interval            = 5
    timeout             = 3
    healthy_threshold   = 2
    unhealthy_threshold = 2
  }
}

resource "aws_lb_listener" "lease" {
  region            = var.region
  load_balancer_arn = aws_lb.lease.arn
  port              = 9180
  protocol          = "TCP"
  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.lease.arn
  }
}
