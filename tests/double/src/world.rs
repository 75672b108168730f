//! The state of the simulated AWS. Pure: the time of each call and all randomness come from outside, so that the same
//! calls at the same times give the same answers.

pub mod activity;
pub mod build;
pub mod file;
pub mod settings;
pub mod timers;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

use crate::apigateway::ApiGateway;
use crate::cloudwatch::CloudWatch;
use crate::dynamodb::DynamoDb;
use crate::ecs::Ecs;
use crate::eks::Eks;
use crate::error::ApiError;
use crate::kafka::Kafka;
use crate::rds::Rds;
use crate::route53::Route53;
use crate::s3::S3;
use crate::secretsmanager::SecretsManager;
use crate::sns::Sns;
use crate::sqs::Sqs;
use crate::store::Store;
use crate::wire::Node;
use crate::wire::request::{Call, Service};
use crate::{
    account, apigateway, autoscaling, cloudformation, cloudfront, cloudwatch, dax, dynamodb, ec2, ecr, ecs, eks,
    elasticache, events, firehose, iam, kafka, kinesis, kms, lambda, logs, opensearch, rds, route53, s3,
    secretsmanager, sns, sqs, ssm, stepfunctions, sts, wafv2,
};
use activity::Activities;
use file::AccessKey;
use settings::Settings;
use timers::Timers;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RegionState {
    Up,
    /// Control and data plane are dead.
    Down,
    /// Alive, and reachable from inside only.
    Partitioned,
}

/// The sample application of a region: where it listens, what it writes to, and its pooled session.
#[derive(Clone, Debug)]
pub struct App {
    pub database: String,
    pub alb_name: String,
    pub alb_zone: String,
    pub address: Option<SocketAddr>,
    pub session: Option<rds::data::Session>,
    /// API and stage that its orders come through.
    pub gateway: Option<(String, String)>,
}

/// The region with the control planes of IAM and CloudFront.
const GLOBAL_CONTROL_PLANE: &str = "us-east-1";

pub struct World {
    pub now_ms: u64,
    pub account: String,
    pub settings: Settings,
    pub regions: BTreeMap<String, RegionState>,
    /// Regions between which nothing passes, the first by name first.
    pub links_cut: BTreeSet<(String, String)>,
    pub access_keys: BTreeMap<String, AccessKey>,
    pub apps: BTreeMap<String, App>,
    pub route53: Route53,
    pub rds: Rds,
    pub sns: Sns,
    pub sqs: Sqs,
    pub cloudwatch: CloudWatch,
    pub dynamodb: DynamoDb,
    pub eks: Eks,
    pub ecs: Ecs,
    pub kafka: Kafka,
    pub apigateway: ApiGateway,
    pub s3: S3,
    pub secretsmanager: SecretsManager,
    pub caches: BTreeMap<String, elasticache::Datastore>,
    /// Of EC2 Auto Scaling.
    pub groups: autoscaling::AutoScalingGroups,
    pub mappings: lambda::Mappings,
    pub functions: lambda::functions::Functions,
    pub cache_groups: elasticache::groups::ReplicationGroups,
    pub kms: kms::Kms,
    pub stacks: cloudformation::Stacks,
    pub ec2: ec2::Ec2,
    pub dax: dax::DaxClusters,
    pub domains: opensearch::Domains,
    pub kinesis: kinesis::Streams,
    pub firehose: firehose::DeliveryStreams,
    pub machines: stepfunctions::StateMachines,
    pub web_acls: wafv2::WebAcls,
    pub log_groups: logs::LogGroups,
    pub ssm: ssm::Ssm,
    pub rules: events::EventRules,
    pub repositories: ecr::Repositories,
    pub distributions: Vec<cloudfront::Distribution>,
    pub roles: iam::roles::Roles,
    pub activities: Activities,
    pub timers: Timers,
    pub rng: StdRng,
    counter: u64,
}

impl World {
    pub fn empty(account: &str, seed: u64, now_ms: u64) -> Self {
        Self {
            now_ms,
            account: account.to_owned(),
            settings: Settings::default(),
            regions: BTreeMap::new(),
            links_cut: BTreeSet::new(),
            access_keys: BTreeMap::new(),
            apps: BTreeMap::new(),
            route53: Route53::default(),
            rds: Rds::default(),
            sns: Sns::default(),
            sqs: Sqs::default(),
            cloudwatch: CloudWatch::default(),
            dynamodb: DynamoDb::default(),
            eks: Eks::default(),
            ecs: Ecs::default(),
            kafka: Kafka::default(),
            apigateway: ApiGateway::default(),
            s3: S3::default(),
            secretsmanager: SecretsManager::default(),
            caches: BTreeMap::new(),
            groups: BTreeMap::new(),
            mappings: BTreeMap::new(),
            functions: Store::default(),
            cache_groups: Store::default(),
            kms: kms::Kms::default(),
            stacks: Store::default(),
            ec2: ec2::Ec2::default(),
            dax: Store::default(),
            domains: Store::default(),
            kinesis: Store::default(),
            firehose: Store::default(),
            machines: Store::default(),
            web_acls: Store::default(),
            log_groups: Store::default(),
            ssm: ssm::Ssm::default(),
            rules: Store::default(),
            repositories: Store::default(),
            distributions: Vec::new(),
            roles: BTreeMap::new(),
            activities: Activities::default(),
            timers: Timers::default(),
            rng: StdRng::seed_from_u64(seed),
            counter: 0,
        }
    }

    /// Carries out a call that has arrived, is authentic and was not refused on the way.
    pub fn call(&mut self, call: &Call) -> Result<Node, ApiError> {
        match call.service {
            Service::Route53 => route53::call(self, call),
            Service::Rds => rds::call(self, call),
            Service::Sns => sns::call(self, call),
            Service::Sqs => sqs::call(self, call),
            Service::Sts => sts::call(self, call),
            Service::CloudWatch => cloudwatch::call(self, call),
            Service::DynamoDb => dynamodb::call(self, call),
            Service::Eks => eks::call(self, call),
            Service::Ecs => ecs::call(self, call),
            Service::Kafka => kafka::call(self, call),
            Service::ApiGateway => apigateway::call(self, call),
            Service::S3 => s3::call(self, call),
            Service::SecretsManager => secretsmanager::call(self, call),
            Service::ElastiCache => elasticache::call(self, call),
            Service::AutoScaling => autoscaling::call(self, call),
            Service::ElasticLoadBalancing => autoscaling::call_elb(self, call),
            Service::Lambda => lambda::call(self, call),
            Service::Account => account::call(self, call),
            Service::Kms => kms::call(self, call),
            Service::CloudFormation => cloudformation::call(self, call),
            Service::Ec2 => ec2::call(self, call),
            Service::Dax => dax::call(self, call),
            Service::OpenSearch => opensearch::call(self, call),
            Service::Kinesis => kinesis::call(self, call),
            Service::Firehose => firehose::call(self, call),
            Service::StepFunctions => stepfunctions::call(self, call),
            Service::Waf => wafv2::call(self, call),
            Service::Logs => logs::call(self, call),
            Service::Ssm => ssm::call(self, call),
            Service::EventBridge => events::call(self, call),
            Service::Ecr => ecr::call(self, call),
            Service::CloudFront => cloudfront::call(self, call),
            Service::Iam => iam::roles::call(self, call),
            Service::Kubernetes => Err(ApiError::unsupported("kubernetes at the AWS endpoint")),
        }
    }

    /// The region whose control plane answers a call.
    pub fn control_plane_of(&self, service: Service, region: &str) -> String {
        match service {
            Service::Route53 => self.route53.control_plane_region(&self.settings, self.now_ms).to_owned(),
            Service::Rds | Service::Sns | Service::Sqs | Service::Sts | Service::CloudWatch => region.to_owned(),
            Service::DynamoDb | Service::Eks | Service::Ecs | Service::Kafka | Service::Kubernetes => region.to_owned(),
            Service::ApiGateway | Service::S3 | Service::SecretsManager | Service::Account => region.to_owned(),
            Service::ElastiCache | Service::Lambda => region.to_owned(),
            Service::AutoScaling | Service::ElasticLoadBalancing => region.to_owned(),
            Service::Kms | Service::CloudFormation | Service::Ec2 | Service::Dax | Service::Ecr => region.to_owned(),
            Service::OpenSearch | Service::Kinesis | Service::Firehose | Service::StepFunctions => region.to_owned(),
            Service::Waf | Service::Logs | Service::Ssm | Service::EventBridge => region.to_owned(),
            Service::CloudFront | Service::Iam => GLOBAL_CONTROL_PLANE.to_owned(),
        }
    }

    pub fn region_state(&self, region: &str) -> RegionState {
        self.regions.get(region).copied().unwrap_or(RegionState::Up)
    }

    pub fn is_alive(&self, region: &str) -> bool {
        self.region_state(region) != RegionState::Down
    }

    /// Whether a caller (in a region, or somewhere on the internet) reaches a region.
    pub fn reaches(&self, from: Option<&str>, to: &str) -> bool {
        let cut_off = |region: &str| self.region_state(region) == RegionState::Partitioned;
        let from_is_down = from.is_some_and(|from| !self.is_alive(from));
        let inside = from == Some(to);
        let partitioned = cut_off(to) || from.is_some_and(|from| cut_off(from) || self.is_cut(from, to));
        self.is_alive(to) && !from_is_down && (inside || !partitioned)
    }

    pub fn is_cut(&self, from: &str, to: &str) -> bool {
        self.links_cut.contains(&pair(from, to))
    }

    /// These are cut and no others. An unknown region is an error, and nothing changes.
    pub fn set_links(&mut self, cut: &[(String, String)]) -> Result<(), String> {
        let mut named = cut.iter().flat_map(|(from, to)| [from, to]);
        if let Some(unknown) = named.find(|region| !self.regions.contains_key(*region)) {
            return Err(unknown.clone());
        }
        self.replicate();
        self.links_cut = cut.iter().map(|(from, to)| pair(from, to)).collect();
        self.replicate();
        Ok(())
    }

    pub fn set_region(&mut self, region: &str, state: RegionState) -> bool {
        match self.regions.get_mut(region) {
            Some(slot) => *slot = state,
            None => return false,
        }
        if region == self.settings.route53_control_plane_region {
            self.route53.record_control_plane_state(state != RegionState::Up, self.now_ms);
        }
        match state {
            RegionState::Down => rds::data::drop_sessions(self, region),
            RegionState::Up | RegionState::Partitioned => self.timers.resume(region, self.now_ms),
        }
        self.replicate();
        true
    }

    /// Whatever crosses regions automatically comes as far as it can by now.
    pub fn replicate(&mut self) {
        rds::replication::replicate(self);
        dynamodb::replication::replicate(self);
    }

    /// A number that no earlier call got.
    pub fn next_number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    /// An identifier such as AWS gives out: unguessable, upper-case letters and digits.
    pub fn random_id(&mut self, length: usize) -> String {
        const LETTERS: [char; 32] = [
            'A', 'B', 'C', 'D', 'E', 'F', 'G', 'H', 'I', 'J', 'K', 'L', 'M', 'N', 'O', 'P', 'Q', 'R', 'S', 'T', 'U',
            'V', 'W', 'X', 'Y', 'Z', '0', '1', '2', '3', '4', '5',
        ];
        (0..length).filter_map(|_| LETTERS.get(self.rng.random_range(0..LETTERS.len())).copied()).collect()
    }

    pub fn uuid(&mut self) -> String {
        let mut hex = crate::wire::digest::hex(&self.rng.random::<[u8; 16]>());
        for at in [20, 16, 12, 8] {
            hex.insert(at, '-');
        }
        hex
    }
}

fn pair(from: &str, to: &str) -> (String, String) {
    let (first, second) = if from <= to { (from, to) } else { (to, from) };
    (first.to_owned(), second.to_owned())
}
