//! The providers against the double: node groups, deployments, services, brokers and tables as AWS and Kubernetes have
//! them, with replies that are lost, conflicts and throttles.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "what fails here fails a test")]

mod aws_events;
mod clients;
mod deployments;
mod doctor;
mod harness;
mod health;
mod names;
mod node_groups;
mod replicas;
mod services;
mod stages;
mod tables;
