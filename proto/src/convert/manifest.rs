use mesh_core::manifest::{
    AutomaticMode, COOLDOWN_DEFAULT, Manifest, Objectives, Policy, RegionRole, ReprotectPolicy, Resource, Risk,
    SUSTAINED_DEFAULT, Standby, Verification, WriterMode,
};

use super::prelude::*;
use super::{clients, lease};

const OBJECTIVES: Custom<Objectives, (u64, u64, Option<u64>)> = Custom {
    encode: |Objectives { rto, rpo, max_time_without_standby }| {
        (rto.to_wire(), rpo.to_wire(), max_time_without_standby.to_wire())
    },
    decode: |(rto, rpo, max_time_without_standby), at| {
        Ok(Objectives {
            rto: PLAIN.decode(rto, at)?,
            rpo: PLAIN.decode(rpo, at.sibling("rpo_ms"))?,
            max_time_without_standby: PLAIN
                .decode(max_time_without_standby, at.sibling("max_time_without_standby_ms"))?,
        })
    },
};

enums! {
    v1::WriterMode, "WriterMode" => WriterMode { Single, Multi }
    v1::RegionRole, "RegionRole" => RegionRole { Primary, Standby }
    v1::AutomaticMode, "AutomaticMode" => AutomaticMode { Off, Notify, Fence, Full }
    v1::Risk, "Risk" => Risk { Route53HealthFailOpen, LateArcCall, OtherDnsZone, UnconfirmedCommits }
}

flag!(ReprotectPolicy { false => Manual, true => Automatic });

by_hand!(Resource => Resource);

messages! {
    Manifest => Manifest {
        service,
        description,
        writer,
        regions,
        standbys,
        depends_on,
        objectives as rto_ms & rpo_ms & max_time_without_standby_ms: OBJECTIVES,
        checks,
        resources,
        traffic,
        verify,
        notifications,
        policy,
        fence: lease::IF_FENCED,
        safety,
        standby_serves,
        rollouts,
        steps,
        procedures,
        clients: clients::OMIT_DEFAULT,
        drills,
        migration,
        infrastructure,
        accepted_risks,
    };
    Standby => Standby { rank, shares_fate_with };
    Verification => Verification { name, url, expect_status: HTTP_STATUS, body_contains, consecutive };
    Policy => Policy {
        automatic,
        sustained as sustained_ms: ZeroFor(SUSTAINED_DEFAULT),
        cooldown as cooldown_ms: ZeroFor(COOLDOWN_DEFAULT),
        windows,
        loss,
        quorum,
        fence_timeout as fence_timeout_ms,
        catch_up_timeout as catch_up_timeout_ms,
        promote_timeout as promote_timeout_ms,
        scale_timeout as scale_timeout_ms,
        gate_timeout as gate_timeout_ms,
        traffic_timeout as traffic_timeout_ms,
        verify_timeout as verify_timeout_ms,
        notification_timeout as notification_timeout_ms,
        reprotect as reprotects,
        ttl_before_move as ttl_before_move_ms,
    };
}
