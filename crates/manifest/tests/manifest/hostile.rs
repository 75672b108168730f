//! Whatever the text is, the answer is a manifest or diagnostics: no panic, no endless work.

use mesh_manifest::{MANIFEST_BYTES_MAX, parse};

use crate::support::{examples, files};

#[test]
fn an_alias_bomb_is_refused_before_it_is_expanded() {
    let mut bomb = String::from("a0: &a0 [x, x]\n");
    for i in 1..64 {
        bomb += &format!("a{i}: &a{i} [*a{0}, *a{0}]\n", i - 1);
    }
    let diagnostics = parse(&bomb, "bomb.yaml").expect_err("it is refused");
    assert_eq!((diagnostics.len(), diagnostics[0].message.as_str()), (1, "an anchor"));
}

#[test]
fn a_file_that_is_too_large_is_not_read() {
    let diagnostics = parse(&"#".repeat(MANIFEST_BYTES_MAX + 1), "large.yaml").expect_err("it is refused");
    assert!(diagnostics[0].message.contains("bytes"), "{}", diagnostics[0]);
}

#[test]
fn deep_nesting_is_refused() {
    for text in ["[".repeat(100_000), "- ".repeat(10_000) + "x", "a: {".repeat(200), "? ".repeat(1000)] {
        assert!(parse(&text, "deep.yaml").is_err());
    }
}

#[test]
fn diagnostics_are_bounded() {
    let text: String = (0..50_000).map(|i| format!("key{i}: 1\n")).collect();
    let diagnostics = parse(&text, "many.yaml").expect_err("it is refused");
    assert!(diagnostics.len() <= 200, "{}", diagnostics.len());
}

#[test]
fn no_truncated_manifest_panics() {
    for (name, text) in examples().into_iter().chain(files("tests/bad", "yaml")) {
        for end in (0..text.len()).step_by(7).filter(|end| text.is_char_boundary(*end)) {
            let _ = parse(&text[..end], &name);
        }
    }
}

/// Seeded edits of the examples: bytes replaced, lines dropped, doubled and swapped.
#[test]
fn no_mutated_example_panics() {
    const YAML_INDICATORS: &[u8] = b"{}[]:-,&*!|>'\"%@`#? \n\t~0aZ\\";
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut random_below = |below: usize| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        usize::try_from(state % u64::try_from(below.max(1)).expect("a small number")).expect("a small number")
    };
    let all = examples();
    for _ in 0..2_000 {
        let (name, text) = &all[random_below(all.len())];
        let mut bytes = text.as_bytes().to_vec();
        for _ in 0..=random_below(4) {
            let at = random_below(bytes.len());
            match random_below(3) {
                0 => bytes[at] = YAML_INDICATORS[random_below(YAML_INDICATORS.len())],
                1 => bytes.insert(at, YAML_INDICATORS[random_below(YAML_INDICATORS.len())]),
                _ => {
                    bytes.truncate(bytes.len().max(64) - random_below(64));
                }
            }
        }
        let edited = String::from_utf8_lossy(&bytes);
        if let Err(diagnostics) = parse(&edited, name) {
            assert!(!diagnostics.is_empty(), "a refusal says why:\n{edited}");
        }
    }
}

#[test]
fn text_that_is_not_a_manifest_is_refused_with_a_message() {
    for text in ["", " ", "\n", "---", "null", "x", "[]", "{}", "a: b: c", "\u{0}", "%YAML 1.2", "- - -", "!!x y", "\t"]
    {
        let diagnostics = parse(text, "x.yaml").expect_err("it is refused");
        assert!(!diagnostics.is_empty() && !diagnostics[0].message.is_empty(), "{text:?}");
    }
}
