use mesh_core::state::{Refusal, RefusalCode, Reply};

use super::prelude::*;

enums! {
    v1::RefusalCode, "RefusalCode" => RefusalCode { Invalid, NotFound, Conflict, Precondition, NeedsApproval }
}

oneofs! {
    Reply => command_reply::Reply in CommandReply.reply {
        Ok,
        ManifestApplied as ManifestVersion(version),
        RunStarted { run, existing },
        IntentOpened as IntentSeq(seq),
        Refused(0),
    };
}

messages! {
    Refusal => Refusal { code, message: COMPOSED };
}
