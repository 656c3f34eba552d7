//! LSF site settings that affect a worker's resource request: the memory unit, whether memory is reserved per core, and
//! how time limits scale with host speed.

use std::collections::BTreeMap;

use super::super::exec::run;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct SiteConfig {
    /// `LSF_UNIT_FOR_LIMITS`, which applies to limits and reservations. If it is unset, limits are in KB and
    /// reservations are in MB. `None` if the query failed.
    unit: Option<MemoryUnit>,
    reserves_for_each_core: bool,
    /// `None` if time limits are the same on every host.
    speeds: Option<CpuFactors>,
}

/// The CPU factors of the execution hosts, keyed by both host name and model.
#[derive(Clone, Debug, PartialEq)]
struct CpuFactors {
    factors: BTreeMap<String, f64>,
    fastest: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum MemoryUnit {
    NotSet,
    Kilobytes,
    Megabytes(u64),
}

impl SiteConfig {
    /// Queries the site settings, falling back to defaults for any command that fails.
    pub async fn query() -> Self {
        let query = async |program, words: &[&str]| {
            run(program, &words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>(), "").await.ok()
        };
        let (limits, parameters, hosts) =
            tokio::join!(query("lsadmin", &["showconf", "lim"]), query("bparams", &["-a"]), query("lshosts", &["-w"]));
        Self::parse(limits.as_deref(), &parameters.unwrap_or_default(), &hosts.unwrap_or_default())
    }

    fn parse(limits: Option<&str>, parameters: &str, hosts: &str) -> Self {
        let is_yes = |name: &str| setting(parameters, name).is_some_and(|value| value.starts_with(['Y', 'y']));
        Self {
            unit: limits.map(|limits| setting(limits, "LSF_UNIT_FOR_LIMITS").map_or(MemoryUnit::NotSet, unit)),
            reserves_for_each_core: is_yes("RESOURCE_RESERVE_PER_TASK") || is_yes("RESOURCE_RESERVE_PER_SLOT"),
            speeds: if is_yes("ABS_RUNLIMIT") { None } else { CpuFactors::parse(hosts) },
        }
    }

    /// Returns the value for `-M`, or `None` if the unit is unknown, in which case no limit is requested.
    pub fn memory_limit(&self, ram_mb: u64) -> Option<u64> {
        Some(match self.unit? {
            MemoryUnit::NotSet | MemoryUnit::Kilobytes => ram_mb * 1024,
            MemoryUnit::Megabytes(size) => ram_mb.div_ceil(size),
        })
    }

    /// Returns the values for `select[mem>N]` and `rusage[mem=N]` for a worker with this much memory on one host.
    pub fn memory(&self, ram_mb: u64, cores: u64) -> (u64, u64) {
        let in_unit = |ram_mb: u64| match self.unit {
            Some(MemoryUnit::Kilobytes) => ram_mb * 1024,
            Some(MemoryUnit::Megabytes(size)) => ram_mb.div_ceil(size),
            Some(MemoryUnit::NotSet) | None => ram_mb,
        };
        let reserved = if self.reserves_for_each_core { ram_mb.div_ceil(cores.max(1)) } else { ram_mb };
        (in_unit(ram_mb), in_unit(reserved))
    }

    /// Returns a value for `-W` that allows `time_s` on the fastest host, and at least as long on every other host.
    pub fn run_limit(&self, time_s: u64) -> String {
        let minutes = time_s / 60;
        self.speeds.as_ref().map_or(minutes.to_string(), |speeds| format!("{minutes}/{}", speeds.fastest))
    }

    /// Converts a time limit on `host` to the equivalent limit on the fastest host.
    pub fn limit_on_fastest_host(&self, time_s: f64, host: Option<&str>) -> f64 {
        let ratio = |speeds: &CpuFactors| Some(speeds.factors.get(host?)? / speeds.factors.get(&speeds.fastest)?);
        time_s * self.speeds.as_ref().and_then(ratio).unwrap_or(1.0)
    }
}

impl CpuFactors {
    /// Reads the output of `lshosts -w`. `None` if all hosts are equal.
    fn parse(hosts: &str) -> Option<Self> {
        let mut factors = BTreeMap::new();
        let mut fastest = (String::new(), 0.0);
        for line in hosts.lines().skip(1) {
            let words: Vec<&str> = line.split_whitespace().collect();
            let [name, _, model, factor, _, _, _, "Yes", ..] = words[..] else { continue };
            let Some(factor) = factor.parse::<f64>().ok().filter(|factor| *factor > 0.0) else { continue };
            factors.extend([name, model].map(|key| (key.to_owned(), factor)));
            if factor > fastest.1 {
                fastest = (name.to_owned(), factor);
            }
        }
        let factors_differ = factors.values().any(|factor| *factor < fastest.1);
        factors_differ.then_some(Self { factors, fastest: fastest.0 })
    }
}

/// The value in a line like `LSF_UNIT_FOR_LIMITS = GB`.
fn setting<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| {
        let (found, value) = line.split_once('=')?;
        (found.trim() == name).then_some(value.trim())
    })
}

fn unit(text: &str) -> MemoryUnit {
    match text.chars().next().map(|first| first.to_ascii_uppercase()) {
        Some('M') => MemoryUnit::Megabytes(1),
        Some('G') => MemoryUnit::Megabytes(1 << 10),
        Some('T') => MemoryUnit::Megabytes(1 << 20),
        Some('P') => MemoryUnit::Megabytes(1 << 30),
        Some('E') => MemoryUnit::Megabytes(1 << 40),
        _ => MemoryUnit::Kilobytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTS: &str = "HOST_NAME  type  model  cpuf ncpus maxmem maxswp server RESOURCES\n\
                         hostA  LINUX  old  10.0  8  64G  4G  Yes  (mg)\n\
                         hostB  LINUX  new  20.0  8  64G  4G  Yes  ()\n\
                         desk   LINUX  odd  90.0  -  -  -  No  ()\n";

    #[test]
    fn memory_uses_site_unit() {
        for (limits, limit, memory) in [
            (None, None, (4196, 4196)),
            (Some(""), Some(4_296_704), (4196, 4196)),
            (Some("LSF_UNIT_FOR_LIMITS = KB"), Some(4_296_704), (4_296_704, 4_296_704)),
            (Some("LSF_LOGDIR = /x\n  LSF_UNIT_FOR_LIMITS = MB"), Some(4196), (4196, 4196)),
            (Some("LSF_UNIT_FOR_LIMITS=GB"), Some(5), (5, 5)),
            (Some("LSF_UNIT_FOR_LIMITS = TB"), Some(1), (1, 1)),
        ] {
            let site = SiteConfig::parse(limits, "", "");
            assert_eq!(site.memory_limit(4196), limit, "{limits:?}");
            assert_eq!(site.memory(4196, 4), memory, "{limits:?}");
        }
        for name in ["RESOURCE_RESERVE_PER_TASK", "RESOURCE_RESERVE_PER_SLOT"] {
            let site = SiteConfig::parse(Some("LSF_UNIT_FOR_LIMITS = GB"), &format!("  {name} = Y\n"), "");
            assert_eq!(site.memory(65_636, 16), (65, 5), "{name}");
        }
    }

    #[test]
    fn time_limit_uses_fastest_host() {
        let site = SiteConfig::parse(None, "", HOSTS);
        assert_eq!(site.run_limit(43_200), "720/hostB");
        assert_eq!(
            [Some("hostA"), Some("new"), None].map(|host| site.limit_on_fastest_host(60.0, host) as u32),
            [30, 60, 60]
        );
        for site in [
            SiteConfig::parse(None, "ABS_RUNLIMIT = Y", HOSTS),
            SiteConfig::parse(None, "", &HOSTS.replace("20.0", "10.0")),
            SiteConfig::default(),
        ] {
            assert_eq!(site.run_limit(43_200).as_str(), "720");
            assert_eq!(site.limit_on_fastest_host(60.0, Some("hostA")).to_bits(), 60.0_f64.to_bits());
        }
    }
}
