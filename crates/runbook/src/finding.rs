//! What is wrong with a command, the consequence, and how to write it.

use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The command fails, or it does something else than the runbook wants.
    Error,
    /// It goes wrong under a condition that the finding names.
    Warning,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub rule: Rule,
    pub level: Severity,
    /// From 1.
    pub line: usize,
    pub command: String,
    pub problem: String,
    pub consequence: String,
    /// How to write it.
    pub suggestion: String,
}

macro_rules! rules {
    ($($name:ident $id:literal $level:ident $summary:literal)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
        pub enum Rule { $(#[serde(rename = $id)] $name),* }

        impl Rule {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Its name in the output.
            pub const fn id(self) -> &'static str {
                match self { $(Self::$name => $id),* }
            }

            pub const fn level(self) -> Severity {
                match self { $(Self::$name => Severity::$level),* }
            }

            /// What it finds.
            pub const fn summary(self) -> &'static str {
                match self { $(Self::$name => $summary),* }
            }
        }
    };
}

rules! {
    UnknownCommand "unknown-command" Error "A command that the AWS command line does not have"
    UnknownOption "unknown-option" Error "An option that the command does not have"
    MissingOption "missing-option" Error "An option that the command needs is missing, or has no value"
    SwitchValue "switch-value" Error "A value for an option that takes none"
    StrayWord "stray-word" Error "A word that belongs to no option"
    BrokenLine "broken-line" Error "A command over several lines that ends too early"
    TypographicMark "typographic-mark" Error "A dash or a quotation mark that a word processor has changed"
    NotBase64 "not-base64" Warning "Plain text where version 2 of the AWS command line expects base64"
    SeveralFiles "several-files" Warning "A pattern of file names where one file is expected"
    RegionNotExported "region-not-exported" Warning "AWS_REGION is set but not exported"
    AliasZone "alias-zone" Error "An alias record with the hosted zone id of something else, such as another region's load balancers"
    RecordSet "record-set" Error "A record set that Route 53 refuses"
    OutputAsInput "output-as-input" Error "The output of one command, such as a listing of records, where another shape is expected"
    DisabledHealthCheck "disabled-health-check" Error "A health check is disabled or deleted to force a failover"
    SwitchoverInOutage "switchover-in-outage" Error "A switchover, which needs the old primary, where a failover is needed"
    LostRegion "lost-region" Error "The procedure for a lost region depends on that region"
    ChangeNotAwaited "change-not-awaited" Warning "A DNS name is queried before Route 53's servers have its new record"
    LateTtl "late-ttl" Error "A TTL is lowered immediately before the record is changed"
    PromotionWithoutFence "promotion-without-fence" Error "A replica is promoted while the old primary may still accept writes"
    TrafficBeforePromotion "traffic-before-promotion" Error "Traffic is sent to a region whose database is still a replica"
    TrafficBeforeCapacity "traffic-before-capacity" Error "Traffic is sent to a region that is scaled up afterwards"
    WaitTooEarly "wait-too-early" Error "A wait for a state that the resource still has from before"
    ReplicaSource "replica-source" Error "A read replica or a snapshot copy that is created in the wrong region, or whose source is not found"
    KubectlRegion "kubectl-region" Error "AWS_REGION is set for kubectl, which does not read it"
    NameAndSelector "name-and-selector" Error "A kubectl command with both a name and a selector"
    ScaleAll "scale-all" Error "All deployments get the same number of replicas"
    PodsBeforeNodes "pods-before-nodes" Warning "Pods are scaled while their nodes are still being started"
    HttpApi "http-api" Error "A command for REST APIs on an HTTP API"
    ThrottlePath "throttle-path" Error "A path that API Gateway's throttling does not have"
    ThrottleBurst "throttle-burst" Warning "A throttle that still lets a burst of requests through"
    JoinedStatistics "joined-statistics" Error "Statistics of CloudWatch that are separated by commas"
    EmptyMetric "empty-metric" Error "A query for a metric that AWS does not publish, so that it never shows an error"
    StaleCount "stale-count" Error "A decision rests on ItemCount, which is up to six hours old"
    LagRegion "lag-region" Error "The replication lag of DynamoDB is read in the receiving region, which does not have it"
    SecretInTmp "secret-in-tmp" Error "A secret is written to a directory that everybody can read"
    LegacyGlobalTable "legacy-global-table" Warning "A global table of the version that AWS advises against"
    PsqlOption "psql-option" Error "An option that psql does not have"
    TerraformOption "terraform-option" Error "An option that the Terraform command does not have"
    UncheckedWorkspace "unchecked-workspace" Error "Terraform destroys whatever workspace is selected"
    SameState "same-state" Warning "Terraform is given another region for the same state"
    CurlHidesErrors "curl-hides-errors" Error "A check with curl that also passes when the server answers with an error"
    AnswerFromAnywhere "answer-from-anywhere" Warning "A check after a move that the old region passes, too"
}
