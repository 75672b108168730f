//! Facts that AWS documents but no API returns: names of its partitions, hosted zones of its load balancers, the
//! meaning of its states. `tests/facts.py` compares these tables with AWS's newest public service models.

pub mod ecr;
pub mod elb;
pub mod partition;
pub mod states;
