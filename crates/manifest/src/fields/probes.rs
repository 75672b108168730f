//! Keys of health checks.

use super::{Field, Kind, NAME, Record, STATUS, TEXT_BY_REGION, Words, default, optional, record, required, words};

const PASSES: Kind = Kind::Integer { min: 1, max: 100 };
const LATENCY_MAX: Field = optional("latency-max", Kind::Duration, "An answer that takes longer fails.");
const CA_FILE: Field = optional(
    "ca-file",
    Kind::Text,
    "CA certificates (PEM) for the server's certificate: a file in the agents' `credentials_dir`. Default: those of \
     the system.",
);
const SERVER_NAME: Field = optional(
    "server-name",
    Kind::Text,
    "The name in the server's certificate, if it differs from the address, as with a load balancer.",
);
const ABOVE: Field = optional("above", Kind::Decimal, "A greater value fails.");
const BELOW: Field = optional("below", Kind::Decimal, "A smaller value fails.");
const MISSING: Field = default("missing", Kind::Word(&MISSING_WORDS), "unknown", "How a missing value counts.");
const PUBLISHED_IN: Field =
    optional("published-in", Kind::Name, "Region whose CloudWatch is asked. Default: the checked region.");

pub(super) static CHECK: Record = Record {
    fields: &[
        required("name", Kind::Name, NAME),
        optional("http", Kind::Record(&HTTP), "GET a URL of each region."),
        optional("tcp", Kind::Record(&TCP), "Open a connection to each region."),
        optional("grpc", Kind::Record(&GRPC), "Ask the gRPC health service of each region."),
        optional("dns", Kind::Record(&DNS), "Look up a name of each region."),
        optional("postgresql", Kind::Record(&POSTGRESQL), "Ask the servers of a `postgresql` resource."),
        optional("aws-status", Kind::Record(&AWS_STATUS), "Ask AWS for the status of a resource."),
        optional("cloudwatch", Kind::Record(&CLOUDWATCH), "Compare a CloudWatch metric with a threshold."),
        optional("alarm", Kind::Record(&ALARM), "Ask for the state of a CloudWatch alarm."),
        optional("prometheus", Kind::Record(&PROMETHEUS), "Compare what a Prometheus query says with a threshold."),
        default("interval", Kind::Duration, "10s", "Time between two probes of one agent, 500ms to 1h."),
        default("timeout", Kind::Duration, "1s", "Time limit for one probe, not longer than the interval."),
        default("fail-after", PASSES, "3", "Failures in a row before the check counts as failing."),
        default("pass-after", PASSES, "2", "Passes in a row before it counts as passing again."),
        default("critical", Kind::Boolean, "true", "Its failure alone makes the region unhealthy."),
        default("observe-only", Kind::Boolean, "false", "The check is run and shown, but does not count."),
        default(
            "from",
            Kind::Word(&FROM),
            "both",
            "Which agents check a region: its own, those of other regions (others), or both.",
        ),
    ],
    one_of: &["http", "tcp", "grpc", "dns", "postgresql", "aws-status", "cloudwatch", "alarm", "prometheus"],
    at_most_one: &[],
    needs: &[],
};

static FROM: Words = words(&["own", "others", "both"]);
static MISSING_WORDS: Words = words(&["unknown", "passing"]);

static HTTP: Record = record(&[
    required("urls", TEXT_BY_REGION, "The URL for each region."),
    default("expect-status", STATUS, "200", "The status that passes."),
    optional("body-contains", Kind::Text, "A text that the body must hold."),
    LATENCY_MAX,
    CA_FILE,
    optional(
        "host",
        Kind::Text,
        "The Host header, if it differs from the URL's host. The certificate must then have this name, unless \
         `server-name` is set.",
    ),
    SERVER_NAME,
]);

static TCP: Record = record(&[required("addresses", TEXT_BY_REGION, "host:port of each region.")]);

static GRPC: Record = record(&[
    required("targets", TEXT_BY_REGION, "http:// or https://host:port of each region."),
    default("service", Kind::Text, "", "The service whose health is checked. Default: the server as a whole."),
    LATENCY_MAX,
    CA_FILE,
    SERVER_NAME,
]);

static DNS: Record = record(&[
    required("names", TEXT_BY_REGION, "The name to look up for each region."),
    optional(
        "servers",
        TEXT_BY_REGION,
        "host:port of the name server to check in each region. Default: the agents' own resolvers.",
    ),
    default("record", Kind::Word(&words(&["A", "AAAA", "CNAME", "TXT"])), "A", "Record type."),
    optional("answer", Kind::Text, "A value that must be among the answers."),
]);

static POSTGRESQL: Record = record(&[
    required("resource", Kind::Name, "Name of the resource."),
    default(
        "role",
        Kind::Word(&words(&["any", "active"])),
        "any",
        "any: it answers. active: it is the primary where the service is active, and in recovery everywhere else.",
    ),
    optional("lag-max", Kind::Duration, "Longest replay lag of a replica."),
    optional("lag-bytes-max", Kind::Integer { min: 1, max: u32::MAX }, "Most bytes that a replica has yet to replay."),
]);

static AWS_STATUS: Record =
    record(&[required("resource", Kind::Name, "Name of a resource of the kind rds, eks, ecs or msk.")]);

static CLOUDWATCH: Record = record(&[
    required("metrics", Kind::Regions(&Kind::Record(&METRIC)), "The metric for each region."),
    default(
        "statistic",
        Kind::Text,
        "Average",
        "Average, Sum, Maximum, Minimum, SampleCount, or a percentile like p99.",
    ),
    default("period", Kind::Seconds, "1m", "Length of a data point: 1s, 5s, 10s, 20s, 30s, or whole minutes up to 1h."),
    default(
        "datapoints",
        Kind::Integer { min: 1, max: 10 },
        "1",
        "How many of the newest data points must all be beyond the threshold.",
    ),
    ABOVE,
    BELOW,
    MISSING,
]);

static METRIC: Record = record(&[
    required("namespace", Kind::Text, "Like AWS/ApplicationELB."),
    required("metric", Kind::Text, "Like TargetResponseTime."),
    optional("dimensions", Kind::List(&Kind::Text), "Each as NAME=VALUE."),
    optional(
        "divided-by",
        Kind::Text,
        "A metric of the same namespace and dimensions by which the value is divided: errors by requests.",
    ),
    PUBLISHED_IN,
]);

static ALARM: Record = record(&[required(
    "alarms",
    Kind::Regions(&Kind::Record(&ALARM_NAME)),
    "The metric alarm or composite alarm for each region.",
)]);

static ALARM_NAME: Record = record(&[required("alarm", Kind::Text, "Its name."), PUBLISHED_IN]);

static PROMETHEUS: Record = record(&[
    required("urls", TEXT_BY_REGION, "The server for each region, without /api/v1/query."),
    required("query", Kind::Text, "PromQL. {region} stands for the checked region."),
    ABOVE,
    BELOW,
    MISSING,
    CA_FILE,
    optional("token-file", Kind::Text, "File with a bearer token, in the agents' `credentials_dir`."),
]);
