use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::sync::watch;

use crate::faults::Faults;
use crate::log::EffectLog;
use crate::world::settings::Unreachable;
use crate::world::{RegionState, World};

/// The regions that are not up, and how each treats callers that cannot reach it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionOutages(BTreeMap<String, (RegionState, Unreachable)>);

/// The running double: the world and what stands around it.
pub struct Double {
    world: Mutex<World>,
    faults: Mutex<Faults>,
    log: Mutex<EffectLog>,
    /// Changes whenever a database server or region goes down, to wake its sessions.
    disconnects: watch::Sender<u64>,
    regions: watch::Sender<RegionOutages>,
}

impl Double {
    pub fn new(world: World) -> Self {
        let regions = watch::Sender::new(RegionOutages::default());
        let (faults, log, disconnects) = (Mutex::default(), Mutex::default(), watch::Sender::new(0));
        Self { world: Mutex::new(world), faults, log, disconnects, regions }
    }

    /// The world, brought to the present.
    pub fn world<T>(&self, access: impl FnOnce(&mut World) -> T) -> T {
        let mut world = lock(&self.world);
        world.advance(now_ms());
        let result = access(&mut world);
        let boots = world.rds.instances.values().map(|instance| instance.boot).sum();
        self.regions.send_if_modified(|regions| regions.sync(&world));
        drop(world);
        self.disconnects.send_if_modified(|last| std::mem::replace(last, boots) != boots);
        result
    }

    pub fn faults<T>(&self, access: impl FnOnce(&mut Faults) -> T) -> T {
        access(&mut lock(&self.faults))
    }

    pub fn log<T>(&self, access: impl FnOnce(&mut EffectLog) -> T) -> T {
        access(&mut lock(&self.log))
    }

    pub fn disconnects(&self) -> watch::Receiver<u64> {
        self.disconnects.subscribe()
    }

    pub fn regions(&self) -> watch::Receiver<RegionOutages> {
        self.regions.subscribe()
    }

    /// Waits as a connection into a lost region waits for an answer: until the region is back, or the caller gives up.
    pub async fn blackhole(&self, region: &str) {
        let mut regions = self.regions();
        let until_back = regions.wait_for(|regions| !regions.is_silent(region));
        let lost_reply = Duration::from_millis(self.world(|world| world.settings.lost_reply_ms));
        // Either end of the wait ends the connection.
        let _ = tokio::time::timeout(lost_reply, until_back).await;
    }
}

impl RegionOutages {
    /// How a dead region meets whoever dials; None while it lives.
    pub fn outage_mode(&self, region: &str) -> Option<Unreachable> {
        self.0.get(region).filter(|(state, _)| *state == RegionState::Down).map(|(_, mode)| *mode)
    }

    fn is_silent(&self, region: &str) -> bool {
        self.0.get(region).is_some_and(|(_, mode)| *mode == Unreachable::Silent)
    }

    /// True if something has changed. A region stays as it was lost, whatever the settings say later.
    fn sync(&mut self, world: &World) -> bool {
        let lost = || world.regions.iter().filter(|(_, state)| **state != RegionState::Up);
        if lost().map(|(region, state)| (region, *state)).eq(self.0.iter().map(|(region, (state, _))| (region, *state)))
        {
            return false;
        }
        let mode = |region: &String| self.0.get(region).map_or(world.settings.unreachable, |(_, mode)| *mode);
        self.0 = lost().map(|(region, state)| (region.clone(), (*state, mode(region)))).collect();
        true
    }
}

/// A panic elsewhere leaves the state as it was between two calls.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
