//! The level that every coordinator supports is committed.

use crate::apply::{Change, Outcome, conflict};
use crate::state::{Fleet, Reply};

impl Fleet {
    pub(crate) fn raise_level(&mut self, level: u32) -> Outcome {
        if level <= self.level {
            return Err(conflict(format!("the mesh has level {} already", self.level)));
        }
        self.level = level;
        let text = format!("every coordinator supports level {level}");
        Ok(Change { reply: Reply::Ok, touched: Vec::new(), text })
    }
}
