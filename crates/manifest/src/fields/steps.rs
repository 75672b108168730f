use mesh_core::manifest::migration::{KEEP_OLD_DEFAULT, TTL_AHEAD_DEFAULT, WATCH_DEFAULT};
use mesh_core::manifest::steps::STEP_TIMEOUT_DEFAULT;

use super::durations::written;
use super::{Field, Kind, NAME, Record, Words, default, optional, record, required, words};

static ON_FAILURE: Words = words(&["hold", "continue"]);

const REGION: Field = default(
    "region",
    Kind::Name,
    "source",
    "Whose agents run it: source (the region that serves), target, or a region by name.",
);
const RUN: Field = optional(
    "run",
    Kind::Text,
    "The command. It runs without a shell, and the agents' [programs] must allow it. {region}, {source} and {target} \
     are replaced.",
);
const CHECK: Field = optional(
    "check",
    Kind::Text,
    "A command that changes nothing and shows whether the step is done. It runs first, and again if the result of \
     `run` is unknown. Its output is kept in the mesh.",
);
const EXPECT: Field =
    optional("expect", Kind::Text, "What the check prints when the step is done. Without it, exit code 0 counts.");
const UNDO: Field = optional("undo", Kind::Text, "The command that undoes the step when the run is aborted.");
const REPEATABLE: Field =
    default("repeatable", Kind::Boolean, "false", "Running the command twice does no harm, so it needs no check.");
const TIMEOUT: Field = default(
    "timeout",
    Kind::Duration,
    written!(STEP_TIMEOUT_DEFAULT),
    "Time limit for the step with all its attempts, 1s to 24h.",
);
const FAILS: Field = default(
    "on-failure",
    Kind::Word(&ON_FAILURE),
    "hold",
    "hold: a person decides. continue: the run goes on without it.",
);

pub(super) static STEP: Record = Record {
    fields: &[
        required("name", Kind::Name, NAME),
        optional(
            "before",
            Kind::Name,
            "Run it before these steps: look, fence, capacity, data, promotion, traffic, verify, notice, or the id of \
             a step.",
        ),
        optional(
            "after",
            Kind::Name,
            "Run it right after these steps. switchover: only after a planned move, to drain the old region.",
        ),
        REGION,
        RUN,
        CHECK,
        EXPECT,
        UNDO,
        REPEATABLE,
        TIMEOUT,
        FAILS,
    ],
    one_of: &["before", "after"],
    at_most_one: &[],
    needs: &[("expect", "check"), ("undo", "run")],
};

pub(super) static PROCEDURE: Record = record(&[
    default("description", Kind::Text, "", "For people."),
    required("steps", Kind::List(&Kind::Record(&PROCEDURE_STEP)), "The steps, in this order."),
]);

static PROCEDURE_STEP: Record = Record {
    fields: &[
        required("name", Kind::Name, NAME),
        REGION,
        RUN,
        CHECK,
        EXPECT,
        UNDO,
        REPEATABLE,
        optional(
            "save",
            Kind::Text,
            "Later steps can use the output as $NAME, up to 1024 bytes. It is kept in the mesh: never save a secret.",
        ),
        TIMEOUT,
        FAILS,
        optional(
            "wait",
            Kind::Duration,
            "Wait for this time after the previous step, like 24h. Restarts do not matter.",
        ),
        optional("gates", CHECKS, "Checks that must pass during the wait. If one fails, the run is held."),
        optional("approve", Kind::Text, "Wait until a person with an enrolled key approves this text."),
        optional(
            "by",
            PEOPLE,
            "People who may approve, by the owner of their key. Default: everybody with an enrolled key.",
        ),
        default("people", Kind::Integer { min: 1, max: 5 }, "1", "How many different people must approve."),
    ],
    one_of: &[],
    at_most_one: &["run", "wait", "approve"],
    needs: &[
        ("expect", "check"),
        ("undo", "run"),
        ("save", "run"),
        ("gates", "wait"),
        ("by", "approve"),
        ("people", "approve"),
    ],
};

const CHECKS: Kind = Kind::List(&Kind::Name);
const PEOPLE: Kind = Kind::List(&Kind::Name);

pub(super) static MIGRATION: Record = record(&[
    optional(
        "decided-by",
        PEOPLE,
        "People who may approve the cutover and, two of them together, the removal of the old region. Default: \
         everybody with an enrolled key.",
    ),
    optional(
        "prepare",
        Kind::List(&Kind::Record(&PROCEDURE_STEP)),
        "Checklist before anything is built, in any order.",
    ),
    optional(
        "build",
        Kind::List(&Kind::Record(&PROCEDURE_STEP)),
        "Steps that create the new region, one after the other.",
    ),
    optional(
        "data",
        Kind::List(&Kind::Record(&COPIED)),
        "Data that nothing else replicates. It is copied after `build`, and the last changes during the cutover.",
    ),
    optional(
        "test",
        Kind::List(&Kind::Record(&PROCEDURE_STEP)),
        "Steps that test the new region, one after the other.",
    ),
    default(
        "ttl-ahead",
        Kind::Duration,
        written!(TTL_AHEAD_DEFAULT),
        "How long before the cutover the names get the TTLs of this manifest: at least as long as their former TTL.",
    ),
    default("watch", Kind::Duration, written!(WATCH_DEFAULT), "How long the `gates` must pass after the cutover."),
    optional("gates", CHECKS, "Checks that must pass during `watch`. If one fails, the migration is held."),
    default(
        "keep-old",
        Kind::Duration,
        written!(KEEP_OLD_DEFAULT),
        "How long the old region is kept after the cutover, so that you can return.",
    ),
    optional(
        "clean-up",
        Kind::List(&Kind::Record(&PROCEDURE_STEP)),
        "Steps that remove the old region, one after the other. Begin with backups.",
    ),
]);

static COPIED: Record = record(&[
    required("name", Kind::Name, NAME),
    required(
        "copy",
        Kind::Text,
        "A command that ends when {target} has everything that {source} had when it started. It runs in {target}, and \
         again every 6 hours until the cutover.",
    ),
    optional(
        "verify",
        Kind::Text,
        "A command that fails unless both sides are equal. It runs during the cutover, while nobody writes.",
    ),
    optional(
        "back",
        Kind::Text,
        "As `copy`, but from the new region to the old one. It starts at the cutover and runs every 6 hours until the \
         migration ends. Without it, `copy` is used in both directions.",
    ),
    default("timeout", Kind::Duration, "24h", "Time limit for `copy`, 1s to 24h."),
]);
