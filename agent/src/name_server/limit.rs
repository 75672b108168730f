//! How many answers one network gets over UDP, where a sender's address can be forged. Beyond that the server answers
//! "ask again over TCP", which is no longer than the query.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use crate::clock::ClockReading;

/// Full answers a second. A busy resolver queries once a TTL for each name and type.
const PER_SECOND: u32 = 200;
const BURST: u32 = 2 * PER_SECOND;
/// The most networks that are tracked. Beyond that, all counters are reset.
const NETWORKS_MAX: usize = 65_536;

#[derive(Default)]
pub struct RateLimiter(HashMap<IpAddr, Bucket>);

struct Bucket {
    tokens: u32,
    refilled_at: ClockReading,
}

impl RateLimiter {
    pub fn allows(&mut self, from: IpAddr, now: ClockReading) -> bool {
        if self.0.len() >= NETWORKS_MAX {
            self.0.clear();
        }
        let bucket = self.0.entry(network(from)).or_insert(Bucket { tokens: BURST, refilled_at: now });
        let elapsed = now.since(bucket.refilled_at).min(Duration::from_secs(2));
        let refill = u32::try_from(elapsed.as_millis()).unwrap_or(u32::MAX) * PER_SECOND / 1000;
        if refill > 0 {
            (bucket.tokens, bucket.refilled_at) = ((bucket.tokens + refill).min(BURST), now);
        }
        let allowed = bucket.tokens > 0;
        bucket.tokens = bucket.tokens.saturating_sub(1);
        allowed
    }
}

/// A /24 or a /56: what one customer has.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(ip) => {
            let [a, b, c, _] = ip.octets();
            IpAddr::from([a, b, c, 0])
        }
        IpAddr::V6(ip) => IpAddr::V6(Ipv6Addr::from_bits(ip.to_bits() >> 72 << 72)),
    }
}
