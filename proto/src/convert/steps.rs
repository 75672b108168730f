use mesh_core::manifest::migration::{Copied, Migration};
use mesh_core::manifest::steps::{
    CustomStep, Does, OnFailure, Place, Procedure, ProcedureStep, Question, Side, Soak, Task,
};
use mesh_core::plan::{Again, Program, STEPS_MAX};

use super::prelude::*;

const SIDE: Custom<Side, String> = Custom {
    encode: |side| side.as_str().to_owned(),
    decode: |wire, at| Side::parse(&wire).ok_or_else(|| at.refuse("is no source, target or region")),
};

enums! {
    v1::OnFailure, "OnFailure" => OnFailure { Hold, Continue }
}

messages! {
    CustomStep => CustomStep { name, place, task };
    Task => Task { region: SIDE, run, check, expect, undo, repeatable, save, timeout as timeout_ms, on_failure };
    Procedure => Procedure { name, description, steps };
    ProcedureStep => ProcedureStep { name, does };
    Soak => Soak { lasting as lasting_ms, gates };
    Question => Question { text, by, people };
    Migration => Migration {
        decided_by,
        prepare,
        build,
        data,
        test,
        ttl_ahead as ttl_ahead_ms,
        watch as watch_ms,
        gates,
        keep_old as keep_old_ms,
        clean_up,
    };
    Copied => CopiedData { name, copy, verify, back, timeout as timeout_ms };
    Program => RunProgram {
        name,
        run,
        check,
        expect,
        repeatable,
        saves,
        undoes,
        inputs: PLAIN.entries(STEPS_MAX),
        on_failure,
        again,
    };
    Again => Again { every as every_ms, until };
}

oneofs! {
    Place => custom_step::Place {
        Before(0),
        After(0),
    };
    Does => procedure_step::Does {
        Task(0),
        Wait as Soak(0),
        Approve as Question(0),
    };
}
