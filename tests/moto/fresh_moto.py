"""Starts an empty moto server.

moto imports a service at its first call, which on a busy machine takes longer than an agent waits. So each server is forked
from one process that has imported the services already.
"""

import multiprocessing
import os

import botocore.config

# CloudFormation imports the models of many other services. A call to OpenSearch goes through `es`.
SERVICES = (
    "autoscaling awslambda cloudformation cloudfront cloudwatch dax dynamodb ec2 ecr ecs eks elasticache elbv2 es events "
    "firehose iam kafka kinesis kms logs opensearch rds route53 s3 sns sqs ssm stepfunctions sts wafv2"
).split()
FORKS = multiprocessing.get_context("forkserver")
FORKS.set_forkserver_preload(["moto.server", "moto.iam.access_control", *(f"moto.{service}.urls" for service in SERVICES)])
# For the tests' own calls. moto builds the data of a region at the first call there, and a repeated creation would fail.
CLIENT_CONFIG = botocore.config.Config(connect_timeout=600, read_timeout=600, retries={"max_attempts": 0})


def serve(port, log):
    from moto.server import main

    output = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    os.dup2(output, 1)
    os.dup2(output, 2)
    main(["-H", "127.0.0.1", "-p", str(port)])


def start(port, log=os.devnull):
    """Returns the function that stops it. The server may not listen yet."""
    server = FORKS.Process(target=serve, args=(port, log), daemon=True)
    server.start()

    def stop():
        server.kill()
        server.join()

    return stop
