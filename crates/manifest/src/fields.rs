//! The table of all keys of a manifest. The reader, the JSON Schema and the tests use it.

mod durations;
mod fences;
mod infrastructure;
mod probes;
mod steps;

use mesh_core::kinds;
pub use mesh_core::manifest::keys::{Field, Kind, Presence, Record, Words};
use mesh_core::manifest::keys::{default, joined, optional, record, required, words};
use mesh_core::manifest::{Policy, Risk};
use mesh_core::plan::clients::{MOVED_PERCENT_DEFAULT, MOVED_TIMEOUT_DEFAULT};

use self::durations::written;

const NAME: &str = "Its name: 1 to 32 of a-z, 0-9, '-', '.', '_'. Steps of a plan are named after it.";
const STATUS: Kind = Kind::Integer { min: 100, max: 599 };
const TEXT_BY_REGION: Kind = Kind::Regions(&Kind::Text);

pub static MANIFEST: Record = record(&[
    required("apiVersion", Kind::Word(&words(&["mesh/v1"])), "Version of this format."),
    required("service", Kind::Name, "What fails over as one. A later apply with the same name is its next version."),
    default("description", Kind::Text, "", "For people."),
    required(
        "writer",
        Kind::Word(&words(&["single", "multi"])),
        "single: one region may write; a failover fences it, promotes the database of another one, then moves traffic. multi: all \
         regions write, and a failover moves traffic.",
    ),
    default(
        "standby-serves",
        Kind::Word(&words(&["nothing", "reads", "everything"])),
        "nothing",
        "Of a single-writer service: what a region without the writer may serve when traffic is shifted to it. everything: the \
         application there reaches the writer in the other region.",
    ),
    required(
        "regions",
        Kind::Regions(&Kind::Word(&words(&["primary", "standby"]))),
        "2 to 8 regions. Exactly one is primary: the one that serves when the service is adopted.",
    ),
    optional(
        "standbys",
        Kind::Regions(&Kind::Record(&STANDBY)),
        "By region: which one is tried first when the active region is lost, and which ones may be lost together with it.",
    ),
    optional(
        "depends-on",
        Kind::List(&Kind::Name),
        "Services that must have moved before this one, unless their checks show that they still work.",
    ),
    required("objectives", Kind::Record(&OBJECTIVES), "What an outage may cost."),
    default(
        "profile",
        Kind::Word(&words(&["standard", "fastest"])),
        "standard",
        "Default times of automatic failovers. fastest: critical checks twice a second, sustained 2s, leases of 2s \
         with a margin of 500ms (docs/detection.md).",
    ),
    optional("checks", Kind::List(&Kind::Record(&probes::CHECK)), "Health checks that agents run."),
    optional("resources", Kind::List(&Kind::Record(&RESOURCE)), "What the service is made of."),
    optional("traffic", Kind::List(&Kind::Record(&TRAFFIC)), "DNS names, and what they answer."),
    optional("rollouts", Kind::List(&Kind::Record(&ROLLOUT)), "How traffic goes to a region or a variant in steps."),
    optional("verify", Kind::List(&Kind::Record(&VERIFICATION)), "Checks of the public name after traffic has moved."),
    optional("notices", Kind::List(&Kind::Record(&NOTICE)), "Who is notified."),
    optional("policy", Kind::Record(&POLICY), "How it may be moved."),
    optional("safety", Kind::List(&Kind::Record(&SAFETY)), "Rules that must hold when the service is moved."),
    optional(
        "fence",
        Kind::List(&Kind::Record(&fences::FENCE)),
        "What keeps a region from writing when it may not. With a fence, the right to write is a lease.",
    ),
    optional("lease", Kind::Record(&fences::LEASE), "Length and margin of the leases. Needs a fence."),
    optional(
        "steps",
        Kind::List(&Kind::Record(&steps::STEP)),
        "Commands of your own that are part of every failover (docs/steps.md).",
    ),
    optional(
        "procedures",
        Kind::Names(&Kind::Record(&steps::PROCEDURE)),
        "Runbooks that are no failover, by name: `meshctl run SERVICE PROCEDURE`.",
    ),
    optional(
        "clients",
        Kind::List(&Kind::Word(&words(&mesh_core::plan::clients::NAMES))),
        "Who uses the service (docs/clients.md): `doctor` and `simulate` say how long each of them hangs, and a move watches \
         until they have left the old region.",
    ),
    optional("drills", Kind::Record(&DRILLS), "How often a failover is tested (docs/drills.md)."),
    optional(
        "migration",
        Kind::Record(&steps::MIGRATION),
        "How the service moves to another region for good: `meshctl migrate` (docs/migrate.md).",
    ),
    optional(
        "infrastructure",
        Kind::Record(&infrastructure::INFRASTRUCTURE),
        "Buckets and tables of each environment, which `meshctl check` checks (docs/check.md).",
    ),
    optional(
        "accepted-risks",
        Kind::List(&Kind::Word(&words(Risk::NAMES))),
        "Known risks that you accept. A configuration that has any other one is refused.",
    ),
]);

static DRILLS: Record = record(&[
    required("every", Kind::Duration, "People are notified when no drill has passed for longer, 1d to 366d."),
    optional(
        "window",
        Kind::Window,
        "When the mesh starts a drill that is due, in UTC: like sun 03:00-05:00. Without it, people start drills.",
    ),
    default(
        "kind",
        Kind::Word(&words(&["rehearse", "switchover"])),
        "rehearse",
        "rehearse: agents check whether each step of a failover could run, and nothing is changed. switchover: the \
         service moves to another region and back.",
    ),
    optional(
        "required-within",
        Kind::Duration,
        "With policy.automatic: full, a person approves the promotion unless a drill has passed within this time.",
    ),
    optional(
        "stay",
        Kind::Duration,
        "How long a switchover drill stays in the other region with passing checks, in addition to the \
         TTL of its names. Default: 1m.",
    ),
]);

static STANDBY: Record = record(&[
    optional(
        "rank",
        Kind::Integer { min: 1, max: 100 },
        "The lowest is tried first; regions without a rank come last.",
    ),
    optional(
        "shares-fate-with",
        Kind::List(&Kind::Name),
        "Regions that are likely to be lost together with this one: the mesh does not choose it when one of them is lost.",
    ),
]);

static OBJECTIVES: Record = record(&[
    required("rto", Kind::Duration, "Longest acceptable outage."),
    required(
        "rpo",
        Kind::Duration,
        "Longest acceptable loss of accepted writes, as replication lag. A plan shows an expected loss that is above it.",
    ),
    optional(
        "protected-again",
        Kind::Duration,
        "Longest time without a standby that could take over; beyond it people are notified again.",
    ),
]);

static RESOURCE: Record = Record { fields: &RESOURCE_FIELDS, one_of: &RESOURCE_KINDS, at_most_one: &[], needs: &[] };

/// Kinds with a module of their own declare their keys there.
static RESOURCE_FIELDS: [Field; OLDER.len() + kinds::FIELDS.len()] = joined(NAMED, &OLDER, kinds::FIELDS);
static RESOURCE_KINDS: [&str; OLDER_KINDS.len() + kinds::KEYS.len()] = joined("", &OLDER_KINDS, kinds::KEYS);

const NAMED: Field = required("name", Kind::Name, NAME);
const OLDER: [Field; 3] = [
    NAMED,
    optional("rds", Kind::Record(&kinds::rds::KEYS), "A primary DB instance and its cross-region read replicas."),
    optional("postgresql", Kind::Record(&kinds::postgres::KEYS), "A PostgreSQL primary and its streaming replicas."),
];
const OLDER_KINDS: [&str; 2] = ["rds", "postgresql"];

static TRAFFIC: Record = Record {
    fields: &[
        required("name", Kind::Name, NAME),
        required("zone-id", Kind::Text, "Route 53 hosted zone id, without /hostedzone/."),
        required("record", Kind::Text, "Fully qualified name, lower case, without the final dot."),
        optional(
            "active",
            Kind::Regions(&Kind::List(&Kind::Record(&RECORD_SET))),
            "All record sets of the name while that region is active.",
        ),
        optional(
            "writer",
            TEXT_BY_REGION,
            "In place of `active`, for the name under which applications reach the database: the host name of the instance in each \
         region. The name is a CNAME with a TTL of 5 s and moves with the promotion.",
        ),
        optional(
            "variants",
            Kind::Names(&Kind::Record(&VARIANT)),
            "Other ways to serve in a region, by name, to which traffic can be shifted: Lambda beside ECS.",
        ),
        default(
            "steer",
            Kind::Word(&words(&["route53-records", "route53-health", "rfc2136", "mesh-dns"])),
            "route53-records",
            "What moves the name. route53-records: its record sets are changed, which needs us-east-1. route53-health: agents \
         answer the health checks of Route 53; a failover calls no control plane. rfc2136: agents update the zone on its own \
         server (BIND, Knot DNS, PowerDNS). mesh-dns: agents are its name servers.",
        ),
        optional(
            "health-endpoints",
            TEXT_BY_REGION,
            "host:port at which Route 53's health checkers reach the agents of each region, with `steer: route53-health`.",
        ),
    ],
    one_of: &["active", "writer"],
    at_most_one: &["writer", "variants"],
    needs: &[],
};

static VARIANT: Record = record(&[
    required("region", Kind::Name, "The region in which it serves."),
    required(
        "answers",
        Kind::List(&Kind::Record(&RECORD_SET)),
        "All record sets of the name while all traffic goes to it.",
    ),
]);

static ROLLOUT: Record = record(&[
    required("name", Kind::Name, NAME),
    required("to", Kind::Name, "The region or the variant that gets the traffic."),
    required("steps", Kind::List(&Kind::Record(&STAGE)), "Shares of all traffic, one after the other."),
    optional(
        "gates",
        Kind::List(&Kind::Name),
        "Checks that must pass during the whole soak time. If one fails, the soak time starts again.",
    ),
    optional("rollback", Kind::List(&Kind::Name), "Checks that bring all traffic back at once if one of them fails."),
]);

static STAGE: Record = record(&[
    required("percent", Kind::Integer { min: 1, max: 100 }, "Its share of all traffic."),
    required("soak", Kind::Duration, "How long the gates must pass before the next step: 48h, 7d."),
]);

static RECORD_SET: Record = Record {
    fields: &[
        required("type", Kind::Word(&words(&["A", "AAAA", "CNAME"])), "Record type."),
        optional("alias", Kind::Record(&ALIAS), "An alias target. An alias has no TTL of its own."),
        optional("values", Kind::List(&Kind::Text), "Addresses, or one host name."),
        optional("ttl", Kind::Seconds, "How long resolvers may keep the values."),
        optional("set-identifier", Kind::Text, "Name among the weighted or failover sets of the record."),
        optional("weight", Kind::Integer { min: 0, max: 255 }, "Weighted routing: weight / sum of weights."),
        optional("failover", Kind::Word(&words(&["primary", "secondary"])), "Failover routing: its role."),
        optional("health-check-id", Kind::Text, "Route 53 health check."),
    ],
    one_of: &["alias", "values"],
    at_most_one: &["weight", "failover"],
    needs: &[("values", "ttl"), ("ttl", "values"), ("weight", "set-identifier"), ("failover", "set-identifier")],
};

static ALIAS: Record = record(&[
    required("zone-id", Kind::Text, "Hosted zone id of the target, as AWS publishes it."),
    required("dns-name", Kind::Text, "DNS name of the target."),
    required("evaluate-target-health", Kind::Boolean, "Whether Route 53 looks at the target's health."),
]);

static VERIFICATION: Record = record(&[
    required("name", Kind::Name, NAME),
    required("url", Kind::Text, "URL to GET through the public name. {region} stands for the target region."),
    default("expect-status", STATUS, "200", "The status that passes."),
    optional("body-contains", Kind::Text, "A text that the body must hold. {region} stands for the target region."),
    default("consecutive", Kind::Integer { min: 1, max: 20 }, "3", "Passes in a row that are needed."),
]);

static NOTICE: Record = Record {
    fields: &[
        required("name", Kind::Name, NAME),
        optional(
            "severity",
            Kind::Word(&words(&["info", "page"])),
            "page: only what needs a person now. info: everything. Default: page for PagerDuty and Opsgenie, info for \
             all others.",
        ),
        optional(
            "repeat",
            Kind::Duration,
            "Repeats what needs a person now at this interval, until `meshctl notices ack SERVICE`.",
        ),
        optional("sns", TEXT_BY_REGION, "ARN of the SNS topic in each region: the target region's is used."),
        optional(
            "webhook",
            Kind::Record(&WEBHOOK),
            "A request to Slack, Teams, PagerDuty, Opsgenie, or a URL of yours.",
        ),
        optional("email", Kind::Record(&EMAIL), "E-mail by SMTP."),
    ],
    one_of: &["sns", "webhook", "email"],
    at_most_one: &[],
    needs: &[],
};

static WEBHOOK: Record = record(&[
    default(
        "payload",
        Kind::Word(&words(&["json", "slack", "teams", "pagerduty", "opsgenie"])),
        "json",
        "What the receiver understands.",
    ),
    required(
        "secret-file",
        Kind::Text,
        "File in the agents' `credentials_dir` with the webhook's URL; for PagerDuty and Opsgenie with the key and, on a \
         second line, the URL of the API if it is not the one for the United States.",
    ),
]);

static EMAIL: Record = record(&[
    required("from", Kind::Text, "The sender's address."),
    required("to", Kind::List(&Kind::Text), "The receivers' addresses."),
    required(
        "server-file",
        Kind::Text,
        "File in the agents' `credentials_dir` with the server's URL, like smtps://USER:PASSWORD@smtp.example.com.",
    ),
]);

const USUAL: &Policy = &Policy::DEFAULT;

static POLICY: Record = record(&[
    default(
        "automatic",
        Kind::Word(&AUTOMATIC),
        const { USUAL.automatic.name() },
        "What happens when the active region is down. off: people are notified. notify: they also read what would be done. \
         fence: do what can be undone, then ask one person, or two if more may be lost than objectives.rpo. full: move the service. \
         All but off need a critical check.",
    ),
    default(
        "sustained",
        Kind::Duration,
        written!(USUAL.sustained),
        "For how long a quorum must have seen the active region fail before it counts as down, 1s to 1h.",
    ),
    default(
        "cool-down",
        Kind::Duration,
        written!(USUAL.cool_down),
        "Time after an automatic failover in which no other one starts, 1m to 30d. `meshctl ack` ends it.",
    ),
    optional(
        "windows",
        Kind::List(&Kind::Window),
        "When automatic failovers may start, in UTC: like mon-fri 08:00-18:00 or daily 22:00-02:00. Default: always.",
    ),
    default(
        "loss",
        Kind::Word(&words(&["block", "accept"])),
        const { USUAL.loss.name() },
        "block: an expected loss above objectives.rpo, or one that was never measured, blocks an automatic promotion.",
    ),
    optional(
        "quorum",
        Kind::Integer { min: 1, max: 100 },
        "Number of observers in other regions that must agree. Default: the majority of those that reported recently.",
    ),
    default(
        "fence-timeout",
        Kind::Duration,
        written!(USUAL.fence_timeout),
        "A fence that takes longer holds the run until two people consent.",
    ),
    default(
        "catch-up-timeout",
        Kind::Duration,
        written!(USUAL.catch_up_timeout),
        "A replica that takes longer to catch up holds the run until two people accept the loss.",
    ),
    default("promote-timeout", Kind::Duration, written!(USUAL.promote_timeout), "Time limit for a promotion."),
    default(
        "scale-timeout",
        Kind::Duration,
        written!(USUAL.scale_timeout),
        "Time limit for nodes, pods and tasks to become ready.",
    ),
    default(
        "gate-timeout",
        Kind::Duration,
        written!(USUAL.gate_timeout),
        "Time limit for the replication latency to fall below `objectives.rpo`.",
    ),
    default("traffic-timeout", Kind::Duration, written!(USUAL.traffic_timeout), "Time limit for a change of records."),
    default("verify-timeout", Kind::Duration, written!(USUAL.verify_timeout), "Time limit for a verification."),
    default("notice-timeout", Kind::Duration, written!(USUAL.notice_timeout), "Time limit for a notice."),
    default(
        "protect",
        Kind::Word(&words(&["manual", "automatic"])),
        const { USUAL.protect.name() },
        "Who makes the region that the service has left its standby again. manual: a person, with `meshctl protect`. automatic: the \
         mesh, once that region is back and closed.",
    ),
    optional(
        "ttl-before-move",
        Kind::Seconds,
        "Highest TTL of the service's names from a day before a scheduled switchover until an hour after it, 1s to 5m.",
    ),
    optional(
        "moved",
        Kind::Percent,
        written!(
            "Share of the old region's requests or sessions that must be gone before a move ends. Default with `clients`: ",
            MOVED_PERCENT_DEFAULT,
            "%."
        ),
    ),
    default(
        "moved-timeout",
        Kind::Duration,
        written!(MOVED_TIMEOUT_DEFAULT),
        "How long a move waits for these clients, 1m to 1h. Then it ends and says who is left. The service itself has \
         moved long before.",
    ),
]);

static AUTOMATIC: Words =
    Words { accepted: &["off", "notify", "fence", "full"], when_false: Some("off"), refused: &[] };

static SAFETY: Record = record(&[
    required(
        "name",
        Kind::Name,
        "Its name: 1 to 32 of a-z, 0-9, '-', '.', '_'. Two people can override it by this name.",
    ),
    required(
        "rule",
        Kind::Rule,
        "regions-on >= N, KIND after KIND (traffic after promotion), lag(RESOURCE) < 5s, or items-equal(RESOURCE).",
    ),
    default(
        "scope",
        Kind::Word(&words(&["service", "mesh"])),
        "service",
        "service: binds runs of this service. mesh: binds runs of every service of the mesh.",
    ),
]);
