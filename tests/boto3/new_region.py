"""What examples/checkpoints.yaml checks for, created with the same calls on the double and on moto."""

import io
import json
import zipfile

NAME, ROLE = "serverless-app-prod", "arn:aws:iam::123456789012:role/serverless-app-prod"
FUNCTION, DOCUMENT = "serverless-app-processor-prod", "serverless-app-warm-up"
STREAM, DELIVERY = "serverless-app-stream-prod", "serverless-app-s3-prod"
POLICY = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "dynamodb:GetItem", "Resource": "*"}]}
SEEDED = {"Name": "/serverless-app/seeded", "Value": "done", "Type": "String"}


def tagged(kind, key, value):
    return [{"ResourceType": kind, "Tags": [{"Key": key, "Value": value}]}]


def code():
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        archive.writestr("app.py", "def handle(event, context): return {}")
    return {"ZipFile": packed.getvalue()}


def creations():
    """Service, operation and input of each resource that needs no id of another one, and whose name is unique."""
    script = {"action": "aws:runShellScript", "name": "warm", "inputs": {"runCommand": ["true"]}}
    document = json.dumps({"schemaVersion": "2.2", "description": "Warm-up", "mainSteps": [script]})
    origin = {"Id": "files", "DomainName": "files.s3.amazonaws.com", "S3OriginConfig": {"OriginAccessIdentity": ""}}
    distribution = {
        "CallerReference": NAME,
        "Origins": {"Quantity": 1, "Items": [origin]},
        "DefaultCacheBehavior": {"TargetOriginId": "files", "ViewerProtocolPolicy": "https-only"},
        "Comment": NAME,
        "Enabled": True,
    }
    cache = {"ReplicationGroupDescription": "cache", "Engine": "redis", "CacheNodeType": "cache.t4g.micro"}
    destination = {"RoleARN": ROLE, "BucketARN": "arn:aws:s3:::events"}
    visibility = {"SampledRequestsEnabled": False, "CloudWatchMetricsEnabled": False, "MetricName": "app"}
    return [
        ("iam", "create_role", dict(RoleName=NAME, AssumeRolePolicyDocument=json.dumps({**POLICY, "Statement": []}))),
        ("ssm", "create_document", dict(Name=DOCUMENT, Content=document, DocumentType="Command", DocumentFormat="JSON")),
        ("cloudformation", "create_stack", dict(StackName=NAME, TemplateBody='{"Resources": {"Q": {"Type": "AWS::SQS::Queue"}}}')),
        ("dax", "create_cluster", dict(ClusterName=NAME, NodeType="dax.t3.small", ReplicationFactor=1, IamRoleArn=ROLE)),
        ("elasticache", "create_replication_group", dict(ReplicationGroupId=NAME, **cache)),
        ("opensearch", "create_domain", dict(DomainName=NAME)),
        ("kinesis", "create_stream", dict(StreamName=STREAM, ShardCount=2)),
        ("firehose", "create_delivery_stream", dict(DeliveryStreamName=DELIVERY, ExtendedS3DestinationConfiguration=destination)),
        ("lambda", "create_function", dict(FunctionName=FUNCTION, Runtime="python3.12", Role=ROLE, Handler="app.handle", Code=code())),
        ("wafv2", "create_web_acl", dict(Name=NAME, Scope="REGIONAL", DefaultAction={"Allow": {}}, VisibilityConfig=visibility)),
        ("logs", "create_log_group", dict(logGroupName=f"/aws/lambda/{FUNCTION}")),
        ("ecr", "create_repository", dict(repositoryName="serverless-app")),
        ("cloudfront", "create_distribution", dict(DistributionConfig=distribution)),
    ]


def create(aws):
    """`aws` returns the client of a service. Returns the key, which does not rotate yet, and the state machine."""
    instances = tagged("instance", "app", "serverless-app")
    aws("ec2").run_instances(ImageId="ami-12c6146b", MinCount=2, MaxCount=2, TagSpecifications=instances)
    vpc = aws("ec2").create_vpc(CidrBlock="10.1.0.0/16", TagSpecifications=tagged("vpc", "Name", NAME))["Vpc"]["VpcId"]
    group = aws("ec2").create_security_group(GroupName="serverless-app-cache", Description="cache", VpcId=vpc)["GroupId"]
    aws("ec2").authorize_security_group_ingress(GroupId=group, IpProtocol="tcp", FromPort=6379, ToPort=6379, CidrIp="10.1.0.0/16")
    for service, operation, params in creations():
        getattr(aws(service), operation)(**params)
    aws("iam").put_role_policy(RoleName=NAME, PolicyName="data", PolicyDocument=json.dumps(POLICY))
    aws("events").put_rule(Name="mesh-aws-health", EventPattern='{"source": ["aws.health"]}')
    manifest = {"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "layers": []}
    aws("ecr").put_image(repositoryName="serverless-app", imageManifest=json.dumps(manifest), imageTag="prod")
    key = aws("kms").create_key()["KeyMetadata"]["KeyId"]
    aws("kms").create_alias(AliasName=f"alias/{NAME}", TargetKeyId=key)
    definition = json.dumps({"StartAt": "A", "States": {"A": {"Type": "Succeed"}}})
    return key, aws("stepfunctions").create_state_machine(name=NAME, definition=definition, roleArn=ROLE)["stateMachineArn"]
