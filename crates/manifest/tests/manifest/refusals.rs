//! Bad manifests and exactly their diagnostics. `MESH_BLESS=1 cargo test -p mesh-manifest` writes the expectations
//! anew; read the difference before you commit it.

use mesh_manifest::parse;

use crate::support::{example, files, root};

#[test]
fn each_bad_manifest_is_refused_with_everything_that_is_wrong() {
    let bless = std::env::var_os("MESH_BLESS").is_some();
    let all = files("tests/bad", "yaml");
    assert!(all.len() >= 10, "tests/bad holds bad manifests");
    let mut differing = Vec::new();
    for (name, text) in all {
        let diagnostics = match parse(&text, &name) {
            Ok(manifest) => panic!("{name} must be refused, but is {manifest:?}"),
            Err(diagnostics) => diagnostics,
        };
        let rendered: String = diagnostics.iter().map(|diagnostic| format!("{diagnostic}\n")).collect();
        let path = root("tests/bad").join(&name).with_extension("expected");
        if bless {
            std::fs::write(&path, &rendered).expect("the expectation can be written");
        }
        let expected = std::fs::read_to_string(&path).unwrap_or_default();
        if rendered != expected {
            differing.push(format!("--- {name}, expected\n{expected}--- given\n{rendered}"));
        }
    }
    assert!(differing.is_empty(), "{}", differing.join("\n"));
}

#[test]
fn every_diagnostic_has_a_location_and_a_hint() {
    for (name, text) in files("tests/bad", "yaml") {
        for diagnostic in parse(&text, &name).expect_err("it is bad") {
            assert!(diagnostic.line >= 1 && diagnostic.line <= text.lines().count().max(1) + 1, "{diagnostic}");
            assert!(diagnostic.column >= 1, "{diagnostic}");
            assert!(!diagnostic.hint.is_empty(), "{diagnostic}");
        }
    }
}

#[test]
fn a_wrong_entry_does_not_hide_or_move_what_is_wrong_with_the_next() {
    let text = example("shop.yaml")
        .replace(
            "interval: 10s\n    timeout: 2s\n    failure-threshold",
            "interval: soon\n    timeout: 2s\n    failure-threshold",
        )
        .replace("    interval: 10s\n    timeout: 2s\n    # Alone", "    interval: 10s\n    timeout: 20s\n    # Alone");
    let diagnostics = parse(&text, "shop.yaml").expect_err("two things are wrong");
    let paths: Vec<&str> = diagnostics.iter().map(|diagnostic| diagnostic.path.as_str()).collect();
    assert_eq!(paths, ["checks[0].interval", "checks[1].timeout"]);
    let line = text.lines().position(|line| line.contains("timeout: 20s")).expect("it is there") + 1;
    assert_eq!(diagnostics.last().expect("two").line, line);
}
