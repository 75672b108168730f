//! `meshctl tools copy`: whatever is written meanwhile and whenever it is killed, the target ends as the source is, and nothing that
//! somebody else has written there is lost.

#![allow(clippy::expect_used, clippy::panic, reason = "a helper that finds something else fails its test")]

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mesh_double::double::Double;
use mesh_double::wire::Node;
use mesh_double::wire::request::Service;
use mesh_suite::copying::{CopyHarness, EAST, FROM, TABLE, TO, WEST, write_item, write_object};
use mesh_suite::manual;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::json;

const ITEMS: usize = 20_000;
/// `tests/soak.sh` copies a million items and 100,000 objects.
const ITEMS_VARIABLE: &str = "COPY_ITEMS";
const KILLS: usize = 4;
const CHANGES: usize = 7;
const PART_BYTES: usize = 5 * 1024 * 1024;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Three minutes.
const POLLS_MAX: usize = 3600;

const COPY_TABLE: [&str; 10] = ["tools", "copy", "table", TABLE, "--from", EAST, "--to", WEST, "--share", "100"];
const COPY_BUCKET: [&str; 7] = ["tools", "copy", "bucket", FROM, TO, "--part-size", "5"];

fn with<'a>(command: &[&'a str], more: &[&'a str]) -> Vec<&'a str> {
    [command, more].concat()
}

async fn until(description: &str, condition: impl Fn() -> bool) {
    for _ in 0..POLLS_MAX {
        if condition() {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    panic!("never: {description}");
}

/// New items and objects, changes and deletions, without pause, until it is stopped.
async fn write_continuously(double: Arc<Double>, seed: u64, items: usize, stop: Arc<AtomicBool>) -> usize {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut written = 0;
    while !stop.load(Ordering::Relaxed) {
        // Some keys are written again and again, and some are new.
        let key_count = if rng.random_bool(0.5) { 50 } else { items + items / 10 };
        let (at, value) = (rng.random_range(0..key_count), written.to_string());
        let value = rng.random_bool(0.7).then_some(value.as_str());
        write_item(&double, EAST, &format!("item-{at}"), value);
        write_object(&double, FROM, &format!("folder-{}/object-{at}", at % 10), value);
        written += 1;
        tokio::time::sleep(Duration::from_millis(3)).await;
    }
    written
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_and_a_bucket_arrive_intact_while_they_are_written_and_the_copy_is_killed() {
    let items = std::env::var(ITEMS_VARIABLE).ok().map_or(ITEMS, |items| items.parse().expect("a number"));
    let seed: u64 = std::env::var("MESH_SOAK_SEED").ok().map_or(1, |seed| seed.parse().expect("a number"));
    eprintln!("MESH_SOAK_SEED={seed} {ITEMS_VARIABLE}={items}");
    let settings = json!({ "dynamodb_shard_records": 500, "dynamodb_stream_gaps": 3 });
    let site = CopyHarness::create(Some((100_000, 100_000)), &settings).await;
    site.fill(items, items / 10);
    write_object(&site.double(), FROM, "large", Some(&"x".repeat(2 * PART_BYTES + 7)));
    let stop = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn(write_continuously(site.double(), seed, items, stop.clone()));

    let mut rng = StdRng::seed_from_u64(seed);
    for _ in 0..KILLS {
        let mut copies = [
            site.spawn(&with(&COPY_TABLE, &["--follow"])),
            site.spawn(&with(&COPY_BUCKET, &["--follow", "--every", "1s"])),
        ];
        // After a kill it waits for two seconds first: what was sent may still arrive.
        tokio::time::sleep(Duration::from_millis(rng.random_range(200..5000))).await;
        for copy in &mut copies {
            assert!(copy.try_wait().expect("it can be asked").is_none(), "seed {seed}: it has ended automatically");
            copy.kill().await.expect("it runs");
        }
    }
    stop.store(true, Ordering::Relaxed);
    let written = writer.await.expect("the writer ends");
    assert!(written > 100, "the source was written meanwhile: {written}");

    site.run(&COPY_TABLE).await.expect(0);
    site.run(&COPY_BUCKET).await.expect(0);
    assert!(site.differing_keys().is_empty(), "seed {seed}: {:?}", site.differing_keys());

    let verify = ["tools", "copy", "verify", "table", TABLE, "--from", EAST, "--to", WEST, "--share", "100"];
    site.run(&verify).await.expect(0).assert_contains("is equal");
    site.run(&["tools", "copy", "verify", "bucket", FROM, TO]).await.expect(0).assert_contains("are equal");
    site.write(WEST, "item-7", Some("other"));
    write_object(&site.double(), TO, "large", None);
    site.run(&verify).await.expect(1).assert_contains("item-7");
    site.run(&["tools", "copy", "verify", "bucket", FROM, TO])
        .await
        .expect(1)
        .assert_contains("large: missing in the target");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_arrives_late_brings_back_nothing_that_was_deleted_meanwhile() {
    let site = CopyHarness::create(None, &json!({ "lost_reply_ms": 0 })).await;
    site.write(EAST, "item", Some("1"));
    let late = json!({ "service": "dynamodb", "operation": "BatchExecuteStatement", "kind": "late", "delay_ms": 1000 });
    let late = serde_json::from_value(late).expect("a fault");
    site.double().faults(|faults| faults.add(late)).expect("there is room for it");
    let mut copy = site.spawn(&with(&COPY_TABLE, &["--follow"]));
    // It was sent again, and the first request is still in flight.
    until("the item is there", || site.read(WEST, "item").is_some()).await;
    site.write(EAST, "item", None);
    until("the item is deleted", || site.read(WEST, "item").is_none()).await;
    copy.kill().await.expect("it runs");
    site.run(&COPY_TABLE).await.expect(0);
    assert!(site.differing_keys().is_empty(), "{:?}", site.differing_keys());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_somebody_else_has_written_to_the_target_stays() {
    let site = CopyHarness::create(None, &json!({})).await;
    site.fill(100, 10);
    site.write(WEST, "item-1", Some("theirs"));
    site.run(&COPY_TABLE).await.expect(3);
    let keep = with(&COPY_TABLE, &["--keep-existing"]);
    site.run(&keep).await.expect(0);
    assert_eq!(site.read(WEST, "item-1").as_deref(), Some("theirs"));

    site.write(EAST, "item-2", Some("ours"));
    site.run(&keep).await.expect(0);
    assert_eq!(site.read(WEST, "item-2").as_deref(), Some("ours"));
    site.write(WEST, "item-2", Some("theirs"));
    site.write(EAST, "item-2", Some("newer"));
    let refused = site.run(&COPY_TABLE).await.expect(3);
    assert!(refused.stderr.contains("another writer has changed") && refused.stderr.contains("item-2"), "{refused:?}");
    assert_eq!(site.read(WEST, "item-2").as_deref(), Some("theirs"));

    let theirs = "folder-1/object-1";
    write_object(&site.double(), TO, theirs, Some("theirs"));
    write_object(&site.double(), TO, "their own", Some("theirs"));
    site.run(&COPY_BUCKET).await.expect(3).assert_contains(theirs);
    write_object(&site.double(), FROM, theirs, None);
    site.run(&COPY_BUCKET).await.expect(0);
    let result = site.call(Service::S3, WEST, "ListObjectsV2", Node::map().with("Bucket", TO));
    let keys = result.get("Content").map(|list| list.keys().iter().filter(|name| **name == "Contents").count());
    assert_eq!(keys, Some(11), "nine that were copied, and two of their own");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_keeps_its_key_metadata_and_tags_also_in_parts_unless_it_is_excluded() {
    let site = CopyHarness::create(None, &json!({})).await;
    let put = |key: &str, bytes: usize| {
        let input = Node::map().with("Bucket", FROM).with("Key", key).with("Body", Node::Blob(vec![7; bytes].into()));
        let input = input.with("content-type", "text/csv").with("expires", "0").with("x-amz-meta-owner", "ann, bob");
        site.call(Service::S3, EAST, "PutObject", input.with("x-amz-tagging", "a%20b=c%2Bd&e="));
    };
    for key in ["a+b c/é\n", "/leading//double/", "../up/./here", "50%25?x=1&y#z", "a/b.tmp", "a/b.tmp.gz", "a/c", "ac"]
    {
        put(key, 1);
    }
    put("large +é?", PART_BYTES + 1);
    site.run(&with(&COPY_BUCKET, &["--exclude", "*.tmp", "--exclude", "a?c"])).await.expect(0);
    assert_eq!(site.differing_keys(), ["a/b.tmp", "a/c"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_cannot_be_copied_is_named_and_nobody_waits_for_it() {
    let site = CopyHarness::create(None, &json!({})).await;
    site.fill(0, 10);
    let archived = Node::map().with("Bucket", FROM).with("Key", "archived").with("x-amz-storage-class", "GLACIER");
    site.call(Service::S3, EAST, "PutObject", archived);
    site.run(&COPY_BUCKET).await.expect(1).assert_contains("not copied: archived");
    let mut following = site.spawn(&with(&COPY_BUCKET, &["--follow", "--every", "1s"]));
    let state_file = site.home_dir().join(format!(".local/state/mesh-copy/bucket-{FROM}-{TO}/state.json"));
    let is_running = || std::fs::read_to_string(&state_file).is_ok_and(|text| text.contains("\"is_running\":true"));
    until("it copies", is_running).await;
    // This one waits for the other until the target is in sync.
    site.run(&COPY_BUCKET).await.expect(1).assert_contains("not copied: archived");
    following.kill().await.expect("it runs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_keeps_to_its_share_names_a_missing_permission_and_has_a_reverse_copy() {
    let site = CopyHarness::create(Some((1000, 100)), &json!({})).await;
    site.fill(300, 0);
    let half = ["tools", "copy", "table", TABLE, "--from", EAST, "--to", WEST, "--share", "50"];
    let now_ms = || site.double().world(|world| world.now_ms);
    let began_ms = now_ms();
    site.run(&half).await.expect(0);
    let seconds = (now_ms() - began_ms) as f64 / 1000.0;
    let used = site.double().world(|world| {
        let table = world.dynamodb.table(WEST, TABLE).expect("it is there");
        assert_eq!(table.meter.throttled, 0);
        table.meter.writes
    });
    let two_batches = 50.0;
    assert!(used >= 300.0 && used <= 50.0 * seconds + two_batches, "{used} units in {seconds} s");

    // The service has moved: the old region is kept as the new one is.
    let back = ["tools", "copy", "table", TABLE, "--from", WEST, "--to", EAST, "--only-changes", "--share", "100"];
    site.run(&with(&back, &["--begin"])).await.expect(0);
    site.write(WEST, "item-1", Some("after the cutover"));
    site.write(WEST, "item-2", None);
    let elsewhere = site.home_dir().join("another-agent").display().to_string();
    let lost = site.run(&with(&back, &["--state", &elsewhere])).await.expect(3);
    assert!(lost.stderr.contains("no saved progress"), "{lost:?}");
    site.run(&back).await.expect(0);
    assert!(site.differing_keys().is_empty(), "{:?}", site.differing_keys());

    let allow = json!({ "Effect": "Allow", "Action": ["dynamodb:DescribeTable"], "Resource": "*" });
    let policy = json!({ "Version": "2012-10-17", "Statement": [allow] });
    site.double().world(|world| world.access_keys.get_mut("test").expect("it is there").policy = Some(policy));
    let denied = site.run(&["tools", "copy", "verify", "table", TABLE, "--from", EAST, "--to", WEST]).await.expect(4);
    assert!(denied.stderr.contains("need the permission dynamodb:Scan"), "{denied:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_that_changes_after_each_listing_of_the_bucket_is_copied() {
    let site = CopyHarness::create(None, &json!({})).await;
    write_object(&site.double(), FROM, "busy", Some("0"));
    let hold = || {
        let fault = json!({ "service": "s3", "operation": "CopyObject", "kind": "hold-before" });
        let fault = serde_json::from_value(fault).expect("a fault");
        site.double().faults(|faults| faults.add(fault)).expect("there is room for it")
    };
    // More often than a copy goes through the whole bucket.
    let passes: Vec<u64> = (0..CHANGES).map(|_| hold()).collect();
    let change = async {
        for id in passes {
            let has_fired =
                || site.double().faults(|faults| faults.all().iter().any(|item| item.id == id && item.fired > 0));
            until("the object is on its way", has_fired).await;
            write_object(&site.double(), FROM, "busy", Some(&id.to_string().repeat(2)));
            site.double().faults(|faults| faults.remove(id));
        }
    };
    tokio::join!(async { site.run(&COPY_BUCKET).await.expect(0) }, change);
    assert!(site.differing_keys().is_empty(), "{:?}", site.differing_keys());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_has_a_reverse_copy_although_its_copies_have_other_etags() {
    let site = CopyHarness::create(None, &json!({})).await;
    site.fill(0, 3);
    site.run(&with(&COPY_BUCKET, &["--kms-key", "alias/west"])).await.expect(0);
    site.run(&["tools", "copy", "bucket", TO, FROM]).await.expect(3).assert_contains("another object of that name");
    let back = ["tools", "copy", "bucket", TO, FROM, "--only-changes"];
    site.run(&with(&back, &["--begin"])).await.expect(0).assert_contains("0 objects copied");
    write_object(&site.double(), TO, "folder-0/object-0", Some("new"));
    write_object(&site.double(), TO, "folder-1/object-1", None);
    site.run(&back).await.expect(0);
    assert!(site.differing_keys().is_empty(), "{:?}", site.differing_keys());

    // Without its notes, it does not take a change for what was there before.
    write_object(&site.double(), TO, "folder-0/object-0", Some("NEW"));
    let elsewhere = site.home_dir().join("elsewhere").display().to_string();
    let lost = site.run(&with(&back, &["--state", &elsewhere])).await.expect(3);
    assert!(lost.stderr.contains("no saved progress"), "{lost:?}");
    site.run(&with(&back, &["--state", &elsewhere, "--begin"])).await.expect(3).assert_contains("folder-0/object-0");
    site.run(&["tools", "copy", "verify", "bucket", TO, FROM]).await.expect(1).assert_contains("different content");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_that_is_emptied_at_once_or_in_parts_does_not_empty_the_target() {
    for followed in [0, 8] {
        let site = CopyHarness::create(None, &json!({})).await;
        let write = |keys: std::ops::Range<usize>, value| {
            for key in keys.map(|at| format!("key-{at}")) {
                site.write(EAST, &key, value);
                write_object(&site.double(), FROM, &key, value);
            }
        };
        let copy = async |more: &[&str]| {
            let (table, bucket) = (with(&COPY_TABLE, more), with(&COPY_BUCKET, more));
            <[_; 2]>::from(tokio::join!(site.run(&table), site.run(&bucket)))
        };
        write(0..20, Some("1"));
        assert_eq!(copy(&[]).await.map(|output| output.code), [0, 0]);
        write(0..followed, None);
        assert_eq!(copy(&[]).await.map(|output| output.code), [0, 0]);
        // In parts: 4 of 12 are less than half, but 12 of 20 are more.
        let last = if followed == 0 { 20 } else { 12 };
        write(followed..last, None);
        for output in copy(&[]).await {
            assert!(output.code == 3 && output.stderr.contains("--allow-deletions"), "{output:?}");
        }
        assert_eq!(site.differing_keys().len(), 2 * (last - followed), "nothing more was deleted");
        assert_eq!(copy(&["--allow-deletions"]).await.map(|output| output.code), [0, 0]);
        assert!(site.differing_keys().is_empty(), "{:?}", site.differing_keys());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_contents_with_other_settings_are_not_equal() {
    let site = CopyHarness::create(None, &json!({})).await;
    site.double().world(|world| {
        world.dynamodb.table_mut(EAST, TABLE).expect("it is there").ttl_attribute = Some("expires".to_owned());
        let rule = Node::map().with("Status", "Enabled").with("Expiration", Node::map().with("Days", "30"));
        let bucket = world.s3.buckets.get_mut(TO).expect("it is there");
        bucket.settings.insert("LifecycleConfiguration", Node::map().with("Rule", rule));
    });
    let table = ["tools", "copy", "verify", "table", TABLE, "--from", EAST, "--to", WEST];
    let bucket = ["tools", "copy", "verify", "bucket", FROM, TO];
    for (verify, named) in [(&table[..], "time to live differs: attribute expires"), (&bucket[..], "Days(30)")] {
        let output = site.run(verify).await.expect(1).assert_contains(named);
        let partly = site.run(&with(verify, &["--ignore-settings"])).await.expect(0).assert_contains("not compared");
        assert!(!output.stdout.contains("equal") && !partly.stdout.contains("equal"), "{output:?} {partly:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_secret_that_the_copy_has_created_and_nobody_has_changed_is_deleted() {
    let site = CopyHarness::create(None, &json!({})).await;
    let call = |region, operation, input| site.call(Service::SecretsManager, region, operation, input);
    let named = |name: &str| Node::map().with("SecretId", name);
    let version =
        |input: Node, at: u32| input.with("ClientRequestToken", format!("{at:032}")).with("SecretString", VALUE);
    let names = ["changed", "gone", "last", "rotated", "theirs"];
    for name in names {
        call(EAST, "CreateSecret", version(Node::map().with("Name", name), 1));
    }
    call(WEST, "CreateSecret", version(Node::map().with("Name", "theirs"), 2));
    let deleted = |region| -> Vec<&str> {
        let is_deleted = |name: &&str| call(region, "DescribeSecret", named(name)).get("DeletedDate").is_some();
        names.into_iter().filter(is_deleted).collect()
    };
    let copy = ["tools", "copy", "secrets", "--from", EAST, "--to", WEST];
    let verify = ["tools", "copy", "verify", "secrets", "--from", EAST, "--to", WEST];
    site.run(&copy).await.expect(0);
    call(
        EAST,
        "PutSecretValue",
        named("rotated").with("ClientRequestToken", "3".repeat(32)).with("SecretString", "new"),
    );
    site.run(&copy).await.expect(0).assert_contains("updated");

    for name in ["gone", "rotated", "theirs"] {
        call(EAST, "DeleteSecret", named(name));
    }
    site.run(&verify).await.expect(1).assert_contains("is still there");
    assert_eq!(deleted(WEST), [""; 0], "a comparison changes nothing");
    // The double refuses a deletion without a recovery window.
    site.run(&copy).await.expect(0).assert_contains("restore-secret");
    assert_eq!(deleted(WEST), ["gone", "rotated"]);
    site.run(&verify).await.expect(0);

    call(WEST, "PutSecretValue", version(named("changed"), 4));
    call(EAST, "DeleteSecret", named("changed"));
    site.run(&copy).await.expect(1).assert_contains("somebody has changed it");
    call(EAST, "DeleteSecret", named("last"));
    site.run(&copy).await.expect(1).assert_contains("lost most of its secrets");
    assert_eq!(deleted(WEST), ["gone", "rotated"], "the old region was cleaned up, and the new one needs its secrets");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_of_the_manual_copy_in_both_directions() {
    let site = CopyHarness::create(None, &json!({})).await;
    site.fill(10, 3);
    let secret = Node::map().with("Name", "prod/db").with("ClientRequestToken", "1".repeat(32));
    site.call(Service::SecretsManager, EAST, "CreateSecret", secret.with("SecretString", VALUE));
    let values = [("data-us-west-1", FROM), ("data-us-west-2", TO), ("us-west-1", EAST)];
    let [table, bucket, secrets] = manual::commands("docs/tools/copy.md", "Copy data", &values);
    site.shell(&table).await.expect(0);
    site.shell(&bucket).await.expect(0);
    site.shell(&secrets).await.expect(0).assert_contains("created");
    assert_eq!(site.differing_keys(), [""; 0]);

    let [table, bucket] = manual::commands("docs/tools/copy.md", "Cutover", &values);
    write_object(&site.double(), TO, "new", Some("1"));
    let writes = Cell::new(0);
    let replicated = async {
        // The reverse copy ignores items that were written before it began.
        let has_arrived = || {
            site.write(WEST, "new", Some(&writes.replace(writes.get() + 1).to_string()));
            site.read(EAST, "new").is_some()
        };
        until("an item is copied back", has_arrived).await;
        until("both regions are equal", || site.differing_keys().is_empty()).await;
    };
    tokio::select! {
        output = site.shell(&table) => panic!("`{table}` ended: {output:?}"),
        output = site.shell(&bucket) => panic!("`{bucket}` ended: {output:?}"),
        () = replicated => {}
    }
}

const VALUE: &str = "hunter2-which-nobody-may-see";

/// Every file below the directory that has this text in it.
fn files_with(dir: &Path, text: &str) -> Vec<String> {
    let mut matches = Vec::new();
    for entry in std::fs::read_dir(dir).expect("a directory").flatten() {
        let path = entry.path();
        if path.is_dir() {
            matches.extend(files_with(&path, text));
        } else if String::from_utf8_lossy(&std::fs::read(&path).unwrap_or_default()).contains(text) {
            matches.push(path.display().to_string());
        }
    }
    matches
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secret_arrives_without_being_written_or_shown() {
    let site = CopyHarness::create(None, &json!({})).await;
    let token = |at: u32| format!("{at:032}");
    let put = |region: &str, operation: &str, name: &str, at: u32, value: &str| {
        let member = if operation == "CreateSecret" { "Name" } else { "SecretId" };
        let input = Node::map().with(member, name).with("ClientRequestToken", token(at)).with("SecretString", value);
        site.call(Service::SecretsManager, region, operation, input)
    };
    let value = |region: &str, name: &str| {
        let result = site.call(Service::SecretsManager, region, "GetSecretValue", Node::map().with("SecretId", name));
        result.str("SecretString").expect("a text")
    };
    put(EAST, "CreateSecret", "prod/db", 1, VALUE);
    put(EAST, "CreateSecret", "test/db", 2, VALUE);
    put(EAST, "CreateSecret", "prod/api", 3, "\"quoted\" \\ é");
    put(WEST, "CreateSecret", "prod/api", 4, "theirs");

    let copy = ["tools", "copy", "secrets", "--from", EAST, "--to", WEST, "--prefix", "prod/"];
    let output =
        site.run(&copy).await.expect(1).assert_contains("created").assert_contains("has a value that was not copied");
    assert_eq!((value(WEST, "prod/db").as_str(), value(WEST, "prod/api").as_str()), (VALUE, "theirs"));
    let all_output = format!("{}{}", output.stdout, output.stderr);
    assert!(!all_output.contains(VALUE) && files_with(site.home_dir(), VALUE).is_empty());

    let replaced = with(&copy, &["--replace"]);
    site.run(&replaced).await.expect(0).assert_contains("updated");
    assert_eq!(value(WEST, "prod/api"), value(EAST, "prod/api"));
    put(EAST, "PutSecretValue", "prod/db", 5, "rotated");
    put(EAST, "PutSecretValue", "prod/db", 6, "rotated again");
    site.run(&copy).await.expect(0).assert_contains("updated");
    assert_eq!(value(WEST, "prod/db"), "rotated again");
    site.run(&["tools", "copy", "verify", "secrets", "--from", EAST, "--to", WEST])
        .await
        .expect(1)
        .assert_contains("missing");
    let all = ["tools", "copy", "secrets", "--from", EAST, "--to", WEST, "--replicate"];
    site.run(&all).await.expect(0).assert_contains("a replica");
    assert_eq!(value(WEST, "test/db"), VALUE);
}
