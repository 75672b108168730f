//! Plays many seeds, and collects their violations by class.

use std::collections::BTreeMap;
use std::fmt::Write;

use crate::checker::Violation;
use crate::coverage::Coverage;
use crate::generate;
use crate::plant::Bug;
use crate::script::Script;

#[derive(Default)]
pub struct Swarm {
    pub findings: BTreeMap<Violation, Finding>,
    pub coverage: Coverage,
}

pub struct Finding {
    pub sequences: u64,
    /// The first seed that has the violation, and its sequence.
    pub seed: u64,
    pub script: Script,
}

impl Swarm {
    pub fn play(seeds: impl Iterator<Item = u64>, bug: Option<Bug>) -> Self {
        let mut swarm = Self::default();
        for seed in seeds {
            let result = generate::play(seed, bug);
            for violation in result.violations {
                let first = || Finding { sequences: 0, seed, script: result.script.clone() };
                swarm.findings.entry(violation).or_insert_with(first).sequences += 1;
            }
            swarm.coverage.add(result.coverage);
        }
        swarm
    }

    pub fn reports(&self, bug: Option<Bug>) -> Vec<String> {
        self.findings.iter().map(|(violation, finding)| finding.report(violation, bug)).collect()
    }
}

impl Finding {
    /// The shrunk sequence, and the command that repeats it.
    fn report(&self, violation: &Violation, bug: Option<Bug>) -> String {
        let script = self.script.clone().shrink(violation, bug);
        let mut text =
            format!("{violation}\n  in {} sequences, first in seed {}: {}\n", self.sequences, self.seed, script.setup);
        script.lines.iter().for_each(|line| writeln!(text, "    {line}").expect("a string has room"));
        let planted = bug.map(|bug| format!(" --planted {bug:?}")).unwrap_or_default();
        text + &format!("  cargo run -p mesh-operator -- replay '{script}'{planted}\n")
    }
}
