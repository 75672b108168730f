use mesh_core::manifest::migration::{DataCopy, Migration};
use mesh_core::manifest::steps::{
    ApprovalPrompt, CustomStep, OnFailure, Procedure, ProcedureAction, ProcedureStep, Soak, StepPosition, Task,
    TaskRegion,
};
use mesh_core::plan::{Program, Repeat, STEPS_MAX};

use super::prelude::*;

const SIDE: Custom<TaskRegion, String> = Custom {
    encode: |side| side.as_str().to_owned(),
    decode: |wire, at| TaskRegion::parse(&wire).ok_or_else(|| at.refuse("is no source, target or region")),
};

enums! {
    v1::OnFailure, "OnFailure" => OnFailure { Block, Continue }
}

messages! {
    CustomStep => CustomStep { name, position, task };
    Task => Task { region: SIDE, run, check, expect, undo, repeatable, save, timeout as timeout_ms, on_failure };
    Procedure => Procedure { name, description, steps };
    ProcedureStep => ProcedureStep { name, action };
    Soak => Soak { duration as duration_ms, gates };
    ApprovalPrompt => ApprovalPrompt { text, by, people };
    Migration => Migration {
        approvers,
        prepare,
        build,
        data,
        test,
        ttl_lead_time as ttl_lead_time_ms,
        watch as watch_ms,
        gates,
        retain_source as retain_source_ms,
        cleanup,
    };
    DataCopy => CopiedData { name, copy, verify, reverse_copy, timeout as timeout_ms };
    Program => RunProgram {
        name,
        run,
        check,
        expect,
        repeatable,
        saves_output,
        is_undo,
        inputs: PLAIN.entries(STEPS_MAX),
        on_failure,
        repeat,
    };
    Repeat => Repeat { every as every_ms, until };
}

oneofs! {
    StepPosition => custom_step::Position {
        Before(0),
        After(0),
    };
    ProcedureAction => procedure_step::Action {
        Task(0),
        Wait as Soak(0),
        Approve as Question(0),
    };
}
