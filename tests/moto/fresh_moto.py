"""Starts an empty moto server.

moto imports a service at its first call, which on a busy machine takes longer than an agent waits. So each server is forked
from one process that has imported the services already.
"""

import multiprocessing
import os

SERVICES = (
    "autoscaling awslambda cloudwatch dynamodb ec2 ecs eks elasticache elbv2 events iam kafka kms rds route53 s3 sns sqs ssm "
    "stepfunctions sts"
).split()
FORKS = multiprocessing.get_context("forkserver")
FORKS.set_forkserver_preload(["moto.server", *(f"moto.{service}.urls" for service in SERVICES)])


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
