//! The CPU and memory use of the machine, from the files that proc_stat(5) and proc_meminfo(5)
//! describe.

use std::fs;

use fleet_model::history::NodeLoad;

pub(super) fn measure() -> Option<NodeLoad> {
    parse(
        &fs::read_to_string("/proc/stat").ok()?,
        &fs::read_to_string("/proc/meminfo").ok()?,
    )
}

fn parse(stat: &str, meminfo: &str) -> Option<NodeLoad> {
    let numbers = |text: &str, label: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(label))?;
        Some(Vec::from_iter(
            line.split_whitespace().flat_map(str::parse::<u64>),
        ))
    };
    let [user, nice, system, idle, iowait, irq, softirq, steal] =
        *numbers(stat, "cpu ")?.first_chunk()?;
    let cores = stat
        .lines()
        .skip(1)
        .take_while(|line| line.starts_with("cpu"))
        .count();
    let busy = user + nice + system + irq + softirq;
    let memory = |label| numbers(meminfo, label)?.pop();
    Some(NodeLoad {
        busy,
        uptime: (busy + idle + iowait + steal).checked_div(cores as u64)?,
        memory_kib: memory("MemTotal:")?.saturating_sub(memory("MemAvailable:")?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_and_caches_do_not_count_as_use() {
        let stat = "cpu  10 1 5 100 80 2 2 0 9 0\ncpu0 1\ncpu1 1\nintr 5\n";
        let load = parse(
            stat,
            "MemTotal: 900 kB\nMemFree: 1 kB\nMemAvailable:  600 kB\n",
        );
        assert_eq!(
            load,
            Some(NodeLoad {
                busy: 20,
                uptime: 100,
                memory_kib: 300
            })
        );
    }
}
