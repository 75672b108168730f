//! What people were notified of.

use mesh_core::alerts::Kind;
use mesh_core::alerts::notification::{Episode, Episodes, RefusedAttempt, Telling};

use super::prelude::*;

// The core keeps the kind beside the episode: use `episode` and `read_episode`.
messages! {
    Episode => Episode { at, subject, to, text: COMPOSED, told, refused, in_doubt, ended, acknowledged, pages }
    wire_only(kind);
    RefusedAttempt => RefusedAttempt { round, step, agent, topic };
}

oneofs! {
    Telling => notice_telling::Telling in NoticeTelling.telling {
        Due,
        Asked { agent, seq, topic, at, first_at } in NoticeAsked,
        Published { agent, topic, rejected } in NoticePublished,
        Refused(reason),
        Failed(reason),
    };
}

impl Field<Vec<v1::Episode>> for Episodes {
    fn to_wire(&self) -> Vec<v1::Episode> {
        self.iter().map(|(kind, one)| episode(*kind, one)).collect()
    }

    fn from_wire(wire: Vec<v1::Episode>, at: At<'_>, _: Limits) -> Decoded<Self> {
        let mut episodes = Self::new();
        for (index, episode) in wire.into_iter().enumerate() {
            let (kind, episode) = read_episode(episode, at)?;
            if episodes.insert(kind, episode).is_some() {
                return Err(At::Index(&at, index).refuse(format!("{} is there twice", kind.name())));
            }
        }
        Ok(episodes)
    }
}

pub(super) fn episode(kind: Kind, episode: &Episode) -> v1::Episode {
    v1::Episode { kind: kind.to_wire(), ..episode.into() }
}

pub(super) fn read_episode(wire: v1::Episode, at: At<'_>) -> Decoded<(Kind, Episode)> {
    Ok((PLAIN.decode(wire.kind, at.field("kind"))?, PLAIN.decode(wire, at)?))
}
