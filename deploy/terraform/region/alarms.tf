# What AWS itself can see. What only the mesh knows (a leader, a region that is not fenced) is in deploy/prometheus.

resource "aws_cloudwatch_metric_alarm" "stopped" {
  for_each            = local.programs
  region              = var.region
  alarm_name          = "${local.name} ${each.key} does not run"
  alarm_description   = "See the service's events: aws ecs describe-services --region ${var.region} --cluster ${local.name} --services ${each.key}"
  namespace           = "ECS/ContainerInsights"
  metric_name         = "RunningTaskCount"
  dimensions          = { ClusterName = aws_ecs_cluster.this.name, ServiceName = each.key }
  statistic           = "Minimum"
  comparison_operator = "LessThanThreshold"
  threshold           = 1
  period              = 60
  evaluation_periods  = 3
  treat_missing_data  = "breaching"
  alarm_actions       = var.alarm_topics
  ok_actions          = var.alarm_topics
}

resource "aws_cloudwatch_metric_alarm" "no_session" {
  region              = var.region
  alarm_name          = "${local.name} an agent has no session"
  alarm_description   = "An agent of ${var.region} does not reach a leader: meshctl status"
  namespace           = "AWS/NetworkELB"
  metric_name         = "HealthyHostCount"
  dimensions          = { LoadBalancer = aws_lb.lease.arn_suffix, TargetGroup = aws_lb_target_group.lease.arn_suffix }
  statistic           = "Minimum"
  comparison_operator = "LessThanThreshold"
  threshold           = length(var.agents)
  period              = 60
  evaluation_periods  = 3
  treat_missing_data  = "breaching"
  alarm_actions       = var.alarm_topics
  ok_actions          = var.alarm_topics
}

# The programs log as a warning what is worth waking someone for.
resource "aws_cloudwatch_log_metric_filter" "warnings" {
  region         = var.region
  name           = "${local.name}-warnings"
  log_group_name = aws_cloudwatch_log_group.this.name
  pattern        = "{ $.level = \"WARN\" || $.level = \"ERROR\" }"
  metric_transformation {
    namespace     = local.name
    name          = "Warnings"
    value         = "1"
    default_value = "0"
  }
}

resource "aws_cloudwatch_metric_alarm" "warnings" {
  region              = var.region
  alarm_name          = "${local.name} warnings"
  alarm_description   = "A program of the mesh logged a warning: see log group ${aws_cloudwatch_log_group.this.name}"
  namespace           = local.name
  metric_name         = "Warnings"
  statistic           = "Sum"
  comparison_operator = "GreaterThanThreshold"
  threshold           = 0
  period              = 60
  evaluation_periods  = 1
  treat_missing_data  = "notBreaching"
  alarm_actions       = var.alarm_topics
}
