//! AWS clients, one file per service; they return plain values. RDS, Route 53, DynamoDB and SNS are called with AWS's
//! SDKs, each used only in its own file, and all other services with [`plain::Plain`].

pub(crate) mod apigateway;
pub(crate) mod bearer;
pub(crate) mod cloudwatch;
pub(crate) mod config;
mod date;
pub(crate) mod dynamodb;
pub(crate) mod ecs;
pub(crate) mod eks;
pub(crate) mod error;
mod http;
pub(crate) mod kafka;
pub(crate) mod lists;
pub(crate) mod plain;
pub(crate) mod rds;
pub(crate) mod route53;
pub(crate) mod sns;
pub(crate) mod sqs;
pub(crate) mod sts;

/// The error codes that a service's file declares. `service`: its name in the AWS command line.
fn codes(service: &str) -> &'static error::Codes {
    match service {
        "apigatewayv2" => &apigateway::CODES,
        "ecs" => &ecs::CODES,
        "eks" => &eks::CODES,
        "kafka" => &kafka::CODES,
        "rds" => &rds::CODES,
        "route53" => &route53::CODES,
        "sns" => &sns::CODES,
        _ => &error::Codes::NONE,
    }
}
