"""The services that examples/checkpoints.yaml calls. Every answer is also compared with botocore's model."""

import functools
import json

import pytest
from botocore.exceptions import ConnectionClosedError

import new_region
from double import EAST, WEST, eventually
from errors import refused
from new_region import DELIVERY, DOCUMENT, FUNCTION, NAME, POLICY, SEEDED, STREAM
from shapes import checked

NEVER_MS = 3_600_000
TARGETS = [{"Key": "tag:app", "Values": ["serverless-app"]}]
IMAGE = {"repositoryName": "serverless-app", "imageIds": [{"imageTag": "prod"}]}


@pytest.fixture
def aws(double):
    double.settings(creation_ms=0, execution_ms=0)
    return functools.cache(lambda service, region=WEST: checked(double.client(service, region)))


def states(aws):
    stream = aws("kinesis").describe_stream_summary(StreamName=STREAM)["StreamDescriptionSummary"]
    delivery = aws("firehose").describe_delivery_stream(DeliveryStreamName=DELIVERY)["DeliveryStreamDescription"]
    return [
        aws("cloudformation").describe_stacks(StackName=NAME)["Stacks"][0]["StackStatus"],
        aws("ec2").describe_vpcs(Filters=[{"Name": "tag:Name", "Values": [NAME]}])["Vpcs"][0]["State"],
        aws("dax").describe_clusters(ClusterNames=[NAME])["Clusters"][0]["Status"],
        aws("elasticache").describe_replication_groups(ReplicationGroupId=NAME)["ReplicationGroups"][0]["Status"],
        aws("opensearch").describe_domain(DomainName=NAME)["DomainStatus"]["Processing"],
        (stream["StreamStatus"], stream["OpenShardCount"]),
        delivery["DeliveryStreamStatus"],
        aws("lambda").get_function(FunctionName=FUNCTION)["Configuration"]["State"],
        aws("cloudfront").list_distributions()["DistributionList"]["Items"][0]["Status"],
    ]


def test_a_new_resource_is_not_ready_and_cannot_be_used(double, aws):
    double.settings(creation_ms=NEVER_MS)
    new_region.create(aws)
    assert states(aws) == ["CREATE_IN_PROGRESS", "pending", "creating", "creating", True, ("CREATING", 0), "CREATING", "Pending", "InProgress"]
    with refused("ResourceConflictException", 409):
        aws("lambda").invoke(FunctionName=FUNCTION)
    with refused("InvalidDocument", 400):
        aws("ssm").send_command(DocumentName=DOCUMENT, Targets=TARGETS)


def test_a_new_resource_becomes_ready_and_keeps_its_name(double, aws):
    double.settings(creation_ms=200)
    new_region.create(aws)
    ready = ["CREATE_COMPLETE", "available", "available", "available", False, ("ACTIVE", 2), "ACTIVE", "Active", "Deployed"]
    eventually(lambda: states(aws) == ready, "all are ready")
    codes = """EntityAlreadyExists DocumentAlreadyExists AlreadyExistsException ClusterAlreadyExistsFault ReplicationGroupAlreadyExists
        ResourceAlreadyExistsException ResourceInUseException ResourceInUseException ResourceConflictException WAFDuplicateItemException
        ResourceAlreadyExistsException RepositoryAlreadyExistsException DistributionAlreadyExists""".split()
    for (service, operation, params), code in zip(new_region.creations(), codes, strict=True):
        with refused(code):
            getattr(aws(service), operation)(**params)


def test_a_resource_is_found_only_in_its_region_unless_its_service_is_global(double, aws):
    _, machine = new_region.create(aws)
    aws("ssm").put_parameter(**SEEDED)
    for service, operation, params, code in [
        ("kms", "describe_key", {"KeyId": f"alias/{NAME}"}, "NotFoundException"),
        ("cloudformation", "describe_stacks", {"StackName": NAME}, "ValidationError"),
        ("dax", "describe_clusters", {"ClusterNames": [NAME]}, "ClusterNotFoundFault"),
        ("elasticache", "describe_replication_groups", {"ReplicationGroupId": NAME}, "ReplicationGroupNotFoundFault"),
        ("opensearch", "describe_domain", {"DomainName": NAME}, "ResourceNotFoundException"),
        ("kinesis", "describe_stream_summary", {"StreamName": STREAM}, "ResourceNotFoundException"),
        ("firehose", "describe_delivery_stream", {"DeliveryStreamName": DELIVERY}, "ResourceNotFoundException"),
        ("lambda", "invoke", {"FunctionName": FUNCTION}, "ResourceNotFoundException"),
        ("stepfunctions", "list_executions", {"stateMachineArn": machine}, "StateMachineDoesNotExist"),
        ("ssm", "get_parameter", {"Name": SEEDED["Name"]}, "ParameterNotFound"),
        ("events", "describe_rule", {"Name": "mesh-aws-health"}, "ResourceNotFoundException"),
        ("ecr", "describe_images", IMAGE, "RepositoryNotFoundException"),
    ]:
        getattr(aws(service), operation)(**params)
        with refused(code):
            getattr(aws(service, EAST), operation)(**params)
    for region, count in ((WEST, 1), (EAST, 0)):
        assert len(aws("wafv2", region).list_web_acls(Scope="REGIONAL")["WebACLs"]) == count
        assert len(aws("logs", region).describe_log_groups(logGroupNamePrefix="/aws/lambda/")["logGroups"]) == count
        assert len(aws("ec2", region).describe_vpcs()["Vpcs"]) == count
        assert aws("iam", region).get_role_policy(RoleName=NAME, PolicyName="data")["PolicyDocument"] == POLICY
    double.region(EAST, "down")
    for call in (aws("cloudfront").list_distributions, lambda: aws("iam").get_role_policy(RoleName=NAME, PolicyName="data")):
        with pytest.raises(ConnectionClosedError):
            call()


def test_filters_select_and_an_unknown_one_is_refused(aws):
    new_region.create(aws)
    ec2 = aws("ec2")
    assert ec2.describe_vpcs(Filters=[{"Name": "tag:Name", "Values": ["serverless-app"]}])["Vpcs"] == []
    assert ec2.describe_security_groups(Filters=[{"Name": "group-name", "Values": ["shop-*"]}])["SecurityGroups"] == []
    [group] = ec2.describe_security_groups(Filters=[{"Name": "group-name", "Values": ["serverless-app-*"]}])["SecurityGroups"]
    assert group["IpPermissions"] == [{"IpProtocol": "tcp", "FromPort": 6379, "ToPort": 6379, "IpRanges": [{"CidrIp": "10.1.0.0/16"}]}]
    with refused("UnsupportedByDouble", 400):
        ec2.describe_vpcs(Filters=[{"Name": "cidr", "Values": ["10.1.0.0/16"]}])
    assert aws("logs").describe_log_groups(logGroupNamePrefix="/aws/s3/")["logGroups"] == []
    with refused("ImageNotFoundException", 400):
        aws("ecr").describe_images(**{**IMAGE, "imageIds": [{"imageTag": "test"}]})
    with refused("NoSuchEntity", 404):
        aws("iam").get_role_policy(RoleName=NAME, PolicyName="other")
    with refused("WAFInvalidParameterException", 400):
        aws("wafv2").list_web_acls(Scope="CLOUDFRONT")


def test_rotation_needs_the_id_of_an_enabled_key(aws):
    kms = aws("kms")
    key = kms.create_key()["KeyMetadata"]
    kms.create_alias(AliasName="alias/app", TargetKeyId=key["KeyId"])
    with refused("InvalidArnException", 400):
        kms.get_key_rotation_status(KeyId="alias/app")
    assert kms.get_key_rotation_status(KeyId=key["KeyId"])["KeyRotationEnabled"] is False
    kms.enable_key_rotation(KeyId=key["Arn"])
    assert kms.get_key_rotation_status(KeyId=key["KeyId"])["KeyRotationEnabled"] is True
    kms.disable_key(KeyId=key["KeyId"])
    assert kms.describe_key(KeyId="alias/app")["KeyMetadata"]["KeyState"] == "Disabled"
    with refused("DisabledException", 400):
        kms.enable_key_rotation(KeyId=key["KeyId"])


def test_a_function_that_fails_is_a_successful_call(double, aws):
    new_region.create(aws)
    invoke = functools.partial(aws("lambda").invoke, FunctionName=FUNCTION)
    answer = invoke(Payload=b"[1]")
    assert (answer["StatusCode"], answer.get("FunctionError"), answer["Payload"].read()) == (200, None, b"[1]")
    double.settings(failing=[FUNCTION])
    answer = invoke()
    assert (answer["StatusCode"], answer["FunctionError"]) == (200, "Unhandled")
    assert "errorMessage" in json.load(answer["Payload"])
    answer = invoke(InvocationType="Event")
    assert (answer["StatusCode"], answer.get("FunctionError")) == (202, None)
    with refused("InvalidRequestContentException", 400):
        invoke(Payload=b"{")


def test_the_start_of_a_workflow_is_idempotent_only_while_it_runs(double, aws):
    _, machine = new_region.create(aws)
    start = functools.partial(aws("stepfunctions").start_execution, stateMachineArn=machine)
    start(name="ended")
    with refused("ExecutionAlreadyExists", 400):
        start(name="ended")
    double.settings(failing=[NAME])
    start(name="failed")
    double.settings(execution_ms=NEVER_MS)
    assert start(name="runs")["executionArn"] == start(name="runs")["executionArn"]
    with refused("ExecutionAlreadyExists", 400):
        start(name="runs", input="[]")
    listed = aws("stepfunctions").list_executions(stateMachineArn=machine)["executions"]
    assert [(item["name"], item["status"]) for item in listed] == [("runs", "RUNNING"), ("failed", "FAILED"), ("ended", "SUCCEEDED")]


def test_a_command_reports_its_instances_and_a_stack_rolls_back(double, aws):
    new_region.create(aws)

    def send(targets=TARGETS):
        sent = aws("ssm").send_command(DocumentName=DOCUMENT, Targets=targets)["Command"]["CommandId"]
        return lambda: [(item["Status"], item["TargetCount"], item["ErrorCount"]) for item in aws("ssm").list_commands(CommandId=sent)["Commands"]]

    assert send()() == [("Success", 2, 0)]
    assert send([{"Key": "tag:app", "Values": ["shop"]}])() == [("Success", 0, 0)]
    double.settings(failing=[DOCUMENT, "broken"])
    assert send()() == [("Failed", 2, 2)]
    aws("cloudformation").create_stack(StackName="broken", TemplateBody="{}")
    assert aws("cloudformation").describe_stacks(StackName="broken")["Stacks"][0]["StackStatus"] == "ROLLBACK_COMPLETE"
    double.settings(execution_ms=NEVER_MS)
    result = send()
    eventually(lambda: result() == [("InProgress", 2, 0)], "it runs")


def test_a_command_whose_reply_is_lost_runs_twice_if_the_client_repeats_it(double, aws):
    new_region.create(aws)
    double.fault(service="ssm", operation="SendCommand", kind="timeout-applied")
    double.client("ssm", WEST, attempts=2).send_command(DocumentName=DOCUMENT, Targets=TARGETS)
    assert [(item["resource"], item["reply"]) for item in double.effects("SendCommand")] == [(DOCUMENT, "lost"), (DOCUMENT, "sent")]
    assert len(aws("ssm").list_commands()["Commands"]) == 2


def test_faults_and_denials_have_the_codes_of_their_services(double, aws):
    for service, operation, params, kind, code in [
        ("kms", "describe_key", {"KeyId": "alias/a"}, "error", "KMSInternalException"),
        ("ssm", "list_commands", {}, "error", "InternalServerError"),
        ("wafv2", "list_web_acls", {"Scope": "REGIONAL"}, "error", "WAFInternalErrorException"),
        ("opensearch", "describe_domain", {"DomainName": NAME}, "error", "InternalException"),
        ("events", "describe_rule", {"Name": NAME}, "error", "InternalException"),
        ("ecr", "describe_images", IMAGE, "error", "ServerException"),
        ("iam", "get_role_policy", {"RoleName": NAME, "PolicyName": "a"}, "error", "ServiceFailure"),
        ("logs", "describe_log_groups", {}, "error", "ServiceUnavailableException"),
        ("lambda", "invoke", {"FunctionName": FUNCTION}, "error", "ServiceException"),
        ("lambda", "invoke", {"FunctionName": FUNCTION}, "throttle", "TooManyRequestsException"),
        ("kinesis", "describe_stream_summary", {"StreamName": STREAM}, "throttle", "LimitExceededException"),
        ("ec2", "describe_vpcs", {}, "throttle", "RequestLimitExceeded"),
    ]:
        double.fault(service=service, kind=kind)
        with refused(code):
            getattr(aws(service), operation)(**params)
    allowed = {"Effect": "Allow", "Action": "lambda:InvokeFunction", "Resource": f"arn:aws:lambda:*:*:function:{FUNCTION}"}
    double.control("POST", "policies/test", {"Version": "2012-10-17", "Statement": [allowed]})
    with refused("ResourceNotFoundException", 404):
        aws("lambda").invoke(FunctionName=FUNCTION)
    with refused("AccessDeniedException", 403):
        aws("lambda").invoke(FunctionName="other")
    with refused("UnauthorizedOperation", 403):
        aws("ec2").describe_vpcs()
