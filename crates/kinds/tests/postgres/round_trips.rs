//! Each set-up goes through a switchover, a failover, the return, a reprotect and a failback twice, under writes.

use std::fs;
use std::path::Path;

use mesh_core::model::step_output::StepOutput;
use mesh_support::postgres::{Pair, RowIds, Server, Settings, Writer, WriterOptions};
use serde_json::Value;

use super::planned::{Deployment, EAST, WEST, assert_stored, default_settings, until_replayed};

/// Every acknowledged row must be in the primary or in a retained copy.
#[derive(Default)]
pub struct Ledger {
    acknowledged: RowIds,
    writers: u64,
}

impl Ledger {
    pub fn writer<'s>(&mut self, servers: impl IntoIterator<Item = &'s Server>) -> Writer {
        self.writers += 1;
        let interval = std::time::Duration::from_millis(20);
        let options = WriterOptions { first_id: self.writers * 1_000_000, interval, retry_delay: interval * 5 };
        Writer::begin(servers.into_iter().map(Server::address).collect(), options)
    }

    /// Stops the writer once this server has acknowledged its last write.
    pub async fn record(&mut self, writer: Writer, server: &Server) {
        writer.until_written_at(server.address()).await;
        self.acknowledged.0.extend(writer.stop().0);
    }

    pub async fn assert_in(&self, server: &Server) {
        assert_stored(&self.acknowledged, server).await;
    }
}

/// Starts a server on the one copy that a reprotect reports.
pub async fn assert_retained(lost: &RowIds, read_back: &Value, bin_dir: &Path) {
    let copies = StepOutput::parse(&read_back.to_string()).retained_directories;
    let [copy] = copies.as_slice() else { panic!("one copy: {read_back}") };
    let scratch = tempfile::tempdir().expect("a directory");
    let copy = Path::new(copy);
    // The original's configuration may be elsewhere, or name its own directory.
    fs::write(copy.join("postgresql.conf"), "fsync = off\n").expect("a file");
    fs::write(copy.join("pg_hba.conf"), "host all all all trust\n").expect("a file");
    assert_stored(lost, &Server::start_on_copy(bin_dir, copy, scratch.path()).await.expect("it starts")).await;
}

async fn fill_wal(server: &Server) {
    for _ in 0..2 {
        server.sql("SELECT txid_current()").await.expect("written");
        server.sql("SELECT pg_switch_wal()").await.expect("switched");
    }
    server.sql("CHECKPOINT").await.expect("old WAL is removed");
}

/// Returns how each diverged server was rebuilt.
async fn round_trips(pair: &mut Pair) -> Vec<Value> {
    let (mut mesh, mut ledger, mut methods) = (Deployment::of(pair).await, Ledger::default(), Vec::new());
    for (home, away) in [(EAST, WEST), (WEST, EAST)] {
        let (old, new) =
            if home == EAST { (&mut pair.primary, &mut pair.replica) } else { (&mut pair.replica, &mut pair.primary) };
        let writer = ledger.writer([&*old]);
        ledger.record(writer, old).await;
        until_replayed(old, new).await;
        old.kill();
        mesh.preflight(home, away).await;
        mesh.promote(home, away).await;
        old.start().await.expect("it returns");
        let stray = ledger.writer([&*old]);
        stray.until_written_at(old.address()).await;
        mesh.fence_returned(home, away).await;
        let writer = ledger.writer([&*old, &*new]);
        fill_wal(new).await;
        let rejoined = mesh.reprotect(home, away).await;
        assert_retained(&stray.stop(), &rejoined, &old.bin_dir).await;
        methods.push(rejoined["how"].clone());
        for (from, to, primary) in [(away, home, &*old), (home, away, &*new)] {
            mesh.switch_over(from, to).await;
            writer.until_written_at(primary.address()).await;
            fill_wal(primary).await;
            assert_eq!(mesh.reprotect(from, to).await["how"], "follow");
        }
        ledger.record(writer, new).await;
        until_replayed(new, old).await;
        for server in [&*old, &*new] {
            ledger.assert_in(server).await;
            server.until("SELECT count(*) FROM pg_replication_slots WHERE NOT active", "0").await;
        }
    }
    methods
}

/// Gives each server a key, an included file and a setting of its own.
async fn personalize(pair: &Pair) {
    for (name, server) in [("east", &pair.primary), ("west", &pair.replica)] {
        let script = format!(
            "cd {}; mkdir conf.d; echo {name} > server.key; : > {name}.crt; echo 'mesh.host = {name}' > conf.d/a.conf",
            server.data.display()
        );
        server.run("/bin/sh", &["-ec", &script]).expect("files");
        server.configure("include_dir 'conf.d'").expect("written");
        server.set("archive_cleanup_command", &format!("true {name}")).await;
    }
}

async fn assert_personal(pair: &Pair) {
    for (name, other, server) in [("east", "west", &pair.primary), ("west", "east", &pair.replica)] {
        let query = "SELECT concat(pg_read_file('server.key'), current_setting('mesh.host'), ' ', current_setting('archive_cleanup_command'))";
        assert_eq!(server.value(query).await.expect("it answers"), format!("{name}\n{name} true {name}"));
        assert!(!server.data.join(format!("{other}.crt")).exists());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_with_passwords_and_slots_are_rewound_and_keep_their_own_files() {
    let settings = Settings { trust: false, ..default_settings("max_slot_wal_keep_size = 1GB") };
    let Some(mut pair) = Pair::start_with(&settings).await else { return };
    pair.primary.sql("SELECT pg_create_physical_replication_slot('west', true)").await.expect("a slot");
    pair.replica.set("primary_slot_name", "west").await;
    personalize(&pair).await;
    assert_eq!(round_trips(&mut pair).await, ["pg_rewind", "pg_rewind"]);
    assert_personal(&pair).await;
    pair.primary.until("SELECT string_agg(slot_name, ' ') FROM pg_replication_slots WHERE active", "west").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_has_removed_the_wal_since_the_failover_is_copied_and_not_rewound_to() {
    let Some(mut pair) = Pair::start_with(&default_settings("")).await else { return };
    personalize(&pair).await;
    assert_eq!(round_trips(&mut pair).await, ["base backup", "base backup"]);
    assert_personal(&pair).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_with_their_configuration_outside_the_data_directory_are_rewound() {
    let Some(mut pair) = Pair::start_with(&default_settings("max_slot_wal_keep_size = 1GB")).await else { return };
    for server in [&mut pair.replica, &mut pair.primary] {
        server.stop();
        let outside = server.data.with_extension("conf");
        fs::rename(server.data.join("postgresql.conf"), &outside).expect("moved");
        server.options = vec!["-c".to_owned(), format!("config_file={}", outside.display())];
        server.start().await.expect("it starts");
    }
    assert_eq!(round_trips(&mut pair).await, ["pg_rewind", "pg_rewind"]);
}
