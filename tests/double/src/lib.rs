//! A strict double of the AWS services that the mesh uses, with regions that fail.
//!
//! It shares no code with the mesh and honours nothing that AWS does not. [`world`] holds the rules, as a function of
//! what is asked and when; [`wire`] the protocols; everything else is listeners around them.

#![allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants")]

pub mod account;
pub mod api;
pub mod apigateway;
pub mod app;
pub mod autoscaling;
pub mod checkers;
pub mod cloudformation;
pub mod cloudfront;
pub mod cloudwatch;
pub mod control;
pub mod database;
pub mod dax;
pub mod dns;
pub mod double;
pub mod dynamodb;
pub mod ec2;
pub mod ecr;
pub mod ecs;
pub mod eks;
pub mod elasticache;
pub mod error;
pub mod events;
pub mod faults;
pub mod firehose;
pub mod http;
pub mod iam;
pub mod kafka;
pub mod kinesis;
pub mod kms;
pub mod kubernetes;
pub mod lambda;
pub mod log;
pub mod logs;
pub mod opensearch;
pub mod port;
pub mod rds;
pub mod route53;
pub mod running;
pub mod s3;
pub mod secretsmanager;
pub mod sns;
pub mod sqs;
pub mod ssm;
pub mod stepfunctions;
pub mod store;
pub mod sts;
pub mod wafv2;
pub mod wire;
pub mod world;

pub use running::{Addresses, Binding, RunningDouble};
pub use world::file::WorldFile;
