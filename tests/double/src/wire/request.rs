//! From an HTTP request to a [`Call`]: which protocol, which operation, which input.

use std::sync::Arc;

use http::{HeaderMap, Method};

use super::{Node, cbor, json, query, rest_json, s3, xml};
use crate::error::ApiError;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    Route53,
    Rds,
    Sns,
    Sqs,
    Sts,
    CloudWatch,
    DynamoDb,
    Eks,
    Ecs,
    Kafka,
    /// HTTP APIs. Its other kind, REST APIs, has paths of its own.
    ApiGateway,
    S3,
    SecretsManager,
    ElastiCache,
    AutoScaling,
    ElasticLoadBalancing,
    Lambda,
    /// Account Management.
    Account,
    Kms,
    CloudFormation,
    Ec2,
    Dax,
    OpenSearch,
    Kinesis,
    Firehose,
    StepFunctions,
    Waf,
    Logs,
    Ssm,
    EventBridge,
    Ecr,
    CloudFront,
    Iam,
    /// The API servers of EKS clusters: not an AWS service, and reached at endpoints of their own.
    Kubernetes,
}

impl Service {
    /// By the name in a credential scope, or the one that people use.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "route53" => Some(Self::Route53),
            "rds" => Some(Self::Rds),
            "sns" => Some(Self::Sns),
            "sqs" => Some(Self::Sqs),
            "sts" => Some(Self::Sts),
            "monitoring" | "cloudwatch" => Some(Self::CloudWatch),
            "dynamodb" => Some(Self::DynamoDb),
            "eks" => Some(Self::Eks),
            "ecs" => Some(Self::Ecs),
            "kafka" => Some(Self::Kafka),
            "apigateway" | "apigatewayv2" => Some(Self::ApiGateway),
            "s3" => Some(Self::S3),
            "secretsmanager" => Some(Self::SecretsManager),
            "elasticache" => Some(Self::ElastiCache),
            "autoscaling" => Some(Self::AutoScaling),
            "elasticloadbalancing" | "elbv2" => Some(Self::ElasticLoadBalancing),
            "lambda" => Some(Self::Lambda),
            "account" => Some(Self::Account),
            "kms" => Some(Self::Kms),
            "cloudformation" => Some(Self::CloudFormation),
            "ec2" => Some(Self::Ec2),
            "dax" => Some(Self::Dax),
            "es" | "opensearch" => Some(Self::OpenSearch),
            "kinesis" => Some(Self::Kinesis),
            "firehose" => Some(Self::Firehose),
            "states" | "stepfunctions" => Some(Self::StepFunctions),
            "wafv2" => Some(Self::Waf),
            "logs" => Some(Self::Logs),
            "ssm" => Some(Self::Ssm),
            "events" => Some(Self::EventBridge),
            "ecr" => Some(Self::Ecr),
            "cloudfront" => Some(Self::CloudFront),
            "iam" => Some(Self::Iam),
            "kubernetes" => Some(Self::Kubernetes),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Route53 => "route53",
            Self::Rds => "rds",
            Self::Sns => "sns",
            Self::Sqs => "sqs",
            Self::Sts => "sts",
            Self::CloudWatch => "cloudwatch",
            Self::DynamoDb => "dynamodb",
            Self::Eks => "eks",
            Self::Ecs => "ecs",
            Self::Kafka => "kafka",
            Self::ApiGateway => "apigateway",
            Self::S3 => "s3",
            Self::SecretsManager => "secretsmanager",
            Self::ElastiCache => "elasticache",
            Self::AutoScaling => "autoscaling",
            Self::ElasticLoadBalancing => "elasticloadbalancing",
            Self::Lambda => "lambda",
            Self::Account => "account",
            Self::Kms => "kms",
            Self::CloudFormation => "cloudformation",
            Self::Ec2 => "ec2",
            Self::Dax => "dax",
            Self::OpenSearch => "es",
            Self::Kinesis => "kinesis",
            Self::Firehose => "firehose",
            Self::StepFunctions => "states",
            Self::Waf => "wafv2",
            Self::Logs => "logs",
            Self::Ssm => "ssm",
            Self::EventBridge => "events",
            Self::Ecr => "ecr",
            Self::CloudFront => "cloudfront",
            Self::Iam => "iam",
            Self::Kubernetes => "kubernetes",
        }
    }

    pub fn namespace(self) -> &'static str {
        match self {
            Self::Route53 => "https://route53.amazonaws.com/doc/2013-04-01/",
            Self::Rds => "http://rds.amazonaws.com/doc/2014-10-31/",
            Self::Sns => "http://sns.amazonaws.com/doc/2010-03-31/",
            Self::Sqs => "http://queue.amazonaws.com/doc/2012-11-05/",
            Self::Sts => "https://sts.amazonaws.com/doc/2011-06-15/",
            Self::CloudWatch => "http://monitoring.amazonaws.com/doc/2010-08-01/",
            Self::S3 => "http://s3.amazonaws.com/doc/2006-03-01/",
            Self::ElastiCache => "http://elasticache.amazonaws.com/doc/2015-02-02/",
            Self::AutoScaling => "http://autoscaling.amazonaws.com/doc/2011-01-01/",
            Self::ElasticLoadBalancing => "http://elasticloadbalancing.amazonaws.com/doc/2015-12-01/",
            Self::CloudFormation => "http://cloudformation.amazonaws.com/doc/2010-05-15/",
            Self::Ec2 => "http://ec2.amazonaws.com/doc/2016-11-15",
            Self::CloudFront => "http://cloudfront.amazonaws.com/doc/2020-05-31/",
            Self::Iam => "https://iam.amazonaws.com/doc/2010-05-08/",
            // These speak no XML.
            Self::SecretsManager | Self::Account => "",
            Self::DynamoDb | Self::Eks | Self::Ecs | Self::Kafka | Self::ApiGateway | Self::Kubernetes => "",
            Self::Lambda | Self::Kms | Self::Dax | Self::OpenSearch | Self::Kinesis | Self::Firehose => "",
            Self::StepFunctions | Self::Waf | Self::Logs | Self::Ssm | Self::EventBridge | Self::Ecr => "",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    RestXml,
    RestJson,
    Query,
    Json,
    Cbor,
    S3,
}

#[derive(Clone, Debug)]
pub struct Call {
    pub service: Service,
    pub region: String,
    pub protocol: Protocol,
    pub operation: String,
    pub input: Arc<Node>,
    pub access_key: String,
}

impl Call {
    /// Reads change nothing outside; everything else does.
    pub fn mutates(operation: &str) -> bool {
        let reads = ["Get", "Head", "List", "Describe", "Test", "Receive", "Query", "Scan", "BatchGet"];
        !reads.iter().any(|prefix| operation.starts_with(prefix))
    }
}

pub struct RawRequest<'a> {
    pub method: &'a Method,
    pub path: &'a str,
    pub query: &'a str,
    pub headers: &'a HeaderMap,
    pub body: &'a [u8],
}

impl RawRequest<'_> {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }

    pub fn protocol(&self, service: Service) -> Protocol {
        if matches!(service, Service::Route53 | Service::CloudFront) {
            Protocol::RestXml
        } else if service == Service::S3 {
            Protocol::S3
        } else if matches!(
            service,
            Service::Eks
                | Service::Kafka
                | Service::ApiGateway
                | Service::Lambda
                | Service::Account
                | Service::OpenSearch
        ) {
            Protocol::RestJson
        } else if self.header("smithy-protocol") == Some("rpc-v2-cbor") {
            Protocol::Cbor
        } else if self.header("x-amz-target").is_some() {
            Protocol::Json
        } else {
            Protocol::Query
        }
    }

    /// The operation's name, also of a request whose input will not parse.
    pub fn operation(&self, service: Service) -> Result<String, ApiError> {
        let unknown = || {
            ApiError::new(404, "UnknownOperationException", format!("no operation at {} {}", self.method, self.path))
        };
        match self.protocol(service) {
            Protocol::S3 => {
                s3::operation(self.method, self.path, self.query, self.headers).map(str::to_owned).ok_or_else(unknown)
            }
            Protocol::RestXml if service == Service::CloudFront => {
                cloudfront_operation(self.method, self.path).map(str::to_owned).ok_or_else(unknown)
            }
            Protocol::RestXml => route53_operation(self.method, self.path).map(str::to_owned).ok_or_else(unknown),
            Protocol::RestJson => {
                rest_json::operation(service, self.method, self.path).map(str::to_owned).ok_or_else(unknown)
            }
            Protocol::Cbor => self.path.rsplit_once("/operation/").map(|(_, name)| name.to_owned()).ok_or_else(unknown),
            Protocol::Json => {
                let target = self.header("x-amz-target").unwrap_or_default();
                target.rsplit_once('.').map(|(_, name)| name.to_owned()).ok_or_else(unknown)
            }
            Protocol::Query => query::pairs(&self.form())
                .into_iter()
                .find(|(key, _)| key == "Action")
                .map(|(_, action)| action)
                .ok_or_else(|| ApiError::bad("MissingAction", "The request must contain the parameter Action")),
        }
    }

    pub fn input(&self, service: Service) -> Result<Node, ApiError> {
        if service == Service::S3 {
            return s3::input(self.path, self.query, self.headers, self.body);
        }
        if self.header("content-encoding").is_some_and(|encoding| encoding != "identity") {
            return Err(ApiError::unsupported("compressed requests"));
        }
        match self.protocol(service) {
            Protocol::S3 => s3::input(self.path, self.query, self.headers, self.body),
            Protocol::RestXml => self.rest_input(),
            Protocol::RestJson if service == Service::Lambda && self.path.ends_with("/invocations") => {
                self.invocation()
            }
            Protocol::RestJson => rest_json::input(service, self.path, self.query, self.body),
            Protocol::Cbor => cbor::parse(self.body),
            Protocol::Json => json::parse(self.body),
            Protocol::Query => query::parse(&self.form()),
        }
    }

    /// The body is the function's payload, and the options are headers.
    fn invocation(&self) -> Result<Node, ApiError> {
        Ok(rest_json::input(Service::Lambda, self.path, self.query, b"")?
            .with_some("InvocationType", self.header("x-amz-invocation-type"))
            .with_some("LogType", self.header("x-amz-log-type"))
            .with_some("ClientContext", self.header("x-amz-client-context"))
            .with("Payload", String::from_utf8_lossy(self.body).into_owned()))
    }

    fn form(&self) -> String {
        let body = String::from_utf8_lossy(self.body);
        if self.query.is_empty() { body.into_owned() } else { format!("{}&{body}", self.query) }
    }

    fn rest_input(&self) -> Result<Node, ApiError> {
        let mut input = Node::map();
        if !self.body.is_empty() {
            let body =
                std::str::from_utf8(self.body).map_err(|_| ApiError::bad("MalformedXML", "the body is not UTF-8"))?;
            if let (_, content @ Node::Map(_)) = xml::parse(body)? {
                input = content;
            }
        }
        if let Some(id) = segments(self.path).get(2) {
            input = input.with("Id", query::decode(id));
        }
        Ok(query::pairs(self.query).into_iter().fold(input, |input, (key, value)| input.with(&key, value)))
    }
}

fn segments(path: &str) -> Vec<&str> {
    path.split('/').filter(|part| !part.is_empty()).collect()
}

fn cloudfront_operation(method: &Method, path: &str) -> Option<&'static str> {
    match (method.as_str(), segments(path).as_slice()) {
        ("POST", ["2020-05-31", "distribution"]) => Some("CreateDistribution"),
        ("GET", ["2020-05-31", "distribution"]) => Some("ListDistributions"),
        _ => None,
    }
}

fn route53_operation(method: &Method, path: &str) -> Option<&'static str> {
    let parts = segments(path);
    let Some(("2013-04-01", rest)) = parts.split_first().map(|(first, rest)| (*first, rest)) else { return None };
    match (method.as_str(), rest) {
        ("POST", ["hostedzone", _, "rrset"]) => Some("ChangeResourceRecordSets"),
        ("GET", ["hostedzone", _, "rrset"]) => Some("ListResourceRecordSets"),
        ("GET", ["hostedzone", _, "rrsetprotection"]) => Some("ListResourceRecordSetProtections"),
        ("POST", ["hostedzone", _, "rrsetprotection"]) => Some("CreateResourceRecordSetProtections"),
        ("POST", ["hostedzone", _, "rrsetprotection", "delete"]) => Some("DeleteResourceRecordSetProtections"),
        ("GET", ["hostedzone"]) => Some("ListHostedZones"),
        ("GET", ["hostedzonesbyname"]) => Some("ListHostedZonesByName"),
        ("GET", ["hostedzone", _]) => Some("GetHostedZone"),
        ("GET", ["change", _]) => Some("GetChange"),
        ("POST", ["healthcheck"]) => Some("CreateHealthCheck"),
        ("POST", ["healthcheck", _]) => Some("UpdateHealthCheck"),
        ("GET", ["healthcheck"]) => Some("ListHealthChecks"),
        ("GET", ["healthcheck", _]) => Some("GetHealthCheck"),
        ("GET", ["healthcheck", _, "status"]) => Some("GetHealthCheckStatus"),
        ("DELETE", ["healthcheck", _]) => Some("DeleteHealthCheck"),
        ("GET", ["testdnsanswer"]) => Some("TestDNSAnswer"),
        _ => None,
    }
}
