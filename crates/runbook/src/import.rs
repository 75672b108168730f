//! A runbook as the material of a manifest: what it says about regions and resources, and its commands as steps. Text in, values
//! out; each with the line that it comes from. What cannot be converted is listed with the reason.

mod acts;
mod chapters;
mod commands;
mod corrections;
mod failover;
mod inventory;
mod names;
mod procedures;
mod prose;
mod records;
mod regions;
mod shares;
mod spell;
mod terraform;
mod times;
mod watches;
mod work;

pub use inventory::{Inventory, Named, Scaling, TaskService};
pub use prose::{Heading, Phrase};
pub use records::{Answer, Page, RecordSet, Records};
pub use regions::Regions;
pub use terraform::Program;
pub use times::shown as duration;
pub use watches::{Limit, Measure, Watch};

use chapters::Chapters;

use crate::finding::Finding;
use crate::rules;
use crate::runbook::Runbook;

/// A text, and the line of the document that says it. 0: no line alone does.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Said {
    pub text: String,
    pub line: usize,
}

impl Said {
    pub fn new(text: impl Into<String>, line: usize) -> Self {
        Self { text: text.into(), line }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Import {
    pub title: Option<Said>,
    /// What the names of its resources begin with.
    pub service: Option<String>,
    pub regions: Regions,
    /// The longest outage, and the greatest loss, that the document accepts.
    pub rto: Option<Said>,
    pub rpo: Option<Said>,
    /// It moves a service to another region that stands by: the mesh has a plan for that, and `steps` are what it lacks.
    pub is_failover: bool,
    pub inventory: Inventory,
    pub records: Vec<Records>,
    pub pages: Vec<Page>,
    pub watches: Vec<Watch>,
    pub steps: Vec<Step>,
    pub procedures: Vec<Procedure>,
    /// The line that asks a person to notify others.
    pub notice_line: Option<usize>,
    /// What the plan of a failover does in place of commands: the lines, and how.
    pub replaced: Vec<Said>,
    /// What the agents' configuration needs besides the programs' paths.
    pub programs: Vec<Program>,
    /// What was not converted, and why.
    pub left: Vec<Said>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Procedure {
    pub name: String,
    pub title: Said,
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub name: String,
    /// The first and the last.
    pub lines: (usize, usize),
    /// The sections that it stands in, outermost first.
    pub headings: Vec<Said>,
    /// What a person should know who reads the draft.
    pub notes: Vec<String>,
    pub region: Option<String>,
    /// Of a failover: the kind of step of the plan that it follows.
    pub after: Option<&'static str>,
    pub work: Work,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    Run(Run),
    /// Seconds.
    Wait(u64),
    /// What a person says.
    Approve(String),
}

/// The words of its commands are quoted as a POSIX shell wants them. Without any, the step only waits until its check
/// passes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Run {
    pub words: Vec<String>,
    /// A command that exits with 0 once it is done, or prints what is expected.
    pub check: Option<Vec<String>>,
    pub expect: Option<String>,
    pub is_repeatable: bool,
    /// The variable that holds what it prints.
    pub save: Option<String>,
}

/// Reads a Markdown document.
pub fn import(text: &str) -> Import {
    let prose = prose::read(text);
    let runbook = Runbook::read_in_parts(text, &|line| Chapters::from_prose(&prose).shell(line));
    // What the rules say about a loop that was gone through several times would come several times.
    let findings: Vec<Finding> = rules::all(&Runbook::read(text));
    let source = Source { runbook: &runbook, prose: &prose, findings: &findings };
    let title = prose.headings.iter().find(|heading| heading.level < 7);
    let mut import = Import {
        title: title.map(|heading| Said::new(heading.text.clone(), heading.line)),
        is_failover: failover::is_one(&source),
        regions: regions::find(&runbook.document.lines, &prose, &failover::promoted(&source)),
        ..Import::default()
    };
    (import.rto, import.rpo) = names::objectives(&prose);
    import.service = names::service(&runbook);
    import.watches = watches::find(&source, &import.regions);
    if import.is_failover {
        failover::fill(&source, &mut import);
    } else {
        procedures::fill(&source, &mut import);
    }
    let unread =
        runbook.unread().into_iter().map(|remark| Said::new(format!("not read: {}", remark.text), remark.line));
    import.left.extend(unread);
    import.left.sort_by_key(|said| said.line);
    import
}

/// What a document is converted from.
struct Source<'a> {
    runbook: &'a Runbook<'a>,
    prose: &'a prose::Prose,
    findings: &'a [Finding],
}

impl Source<'_> {
    /// The sections around a line, without the title of the document.
    fn headings(&self, line: usize) -> Vec<Said> {
        let above = self.prose.above(line).into_iter().filter(|heading| heading.level > 1);
        above.map(|heading| Said::new(heading.text.clone(), heading.line)).collect()
    }
}
