//! What the kernel reports about a process.

use anyhow::Context;

/// `VmRSS` in MB.
pub fn rss_mb(pid: u32) -> anyhow::Result<f64> {
    megabytes(pid, "VmRSS:")
}

/// `RssAnon` in MB: without the pages of the program's file, which processes share and the kernel can drop.
pub fn anonymous_mb(pid: u32) -> anyhow::Result<f64> {
    megabytes(pid, "RssAnon:")
}

fn megabytes(pid: u32, field: &str) -> anyhow::Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field)).with_context(|| format!("no {field}"))?;
    let kib: f64 = line.trim().trim_end_matches("kB").trim().parse()?;
    Ok(kib / 1024.0)
}

/// User and system time in seconds.
pub fn cpu_seconds(pid: u32) -> anyhow::Result<f64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let after_name = stat.rsplit_once(')').context("no name")?.1;
    let mut fields = after_name.split_whitespace().skip(11);
    let mut ticks = || -> anyhow::Result<f64> { Ok(fields.next().context("too short")?.parse()?) };
    let per_second = rustix::param::clock_ticks_per_second();
    Ok((ticks()? + ticks()?) / per_second as f64)
}

pub fn threads(pid: u32) -> anyhow::Result<usize> {
    Ok(std::fs::read_dir(format!("/proc/{pid}/task"))?.count())
}
