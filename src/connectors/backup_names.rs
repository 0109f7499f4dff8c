//! PURE: the names of scheduled backups, and the choice of those to delete (protocol rule 103).

use embergrid_base::types::Timestamp;

/// The name of a backup's directory, such as `20250301T023000.000Z-1a2b3c4d`. Names sort by time.
pub(crate) fn name(at: Timestamp, cluster: u64) -> String {
    let second = Timestamp(at.0 - at.0.rem_euclid(1_000)).to_string().replace(['-', ':', 'Z'], "");
    format!("{second}.{:03}Z-{:08x}", at.0.rem_euclid(1_000), cluster >> 32)
}

/// Whether a name has the form of a [`name`].
pub(crate) fn is_name(name: &str) -> bool {
    cluster_of(name).is_some()
}

fn cluster_of(name: &str) -> Option<&str> {
    let (time, cluster) = name.split_once('-')?;
    let form = time.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
    let is_id = cluster.len() == 8 && cluster.bytes().all(|byte| byte.is_ascii_hexdigit());
    (is_id && form.eq(*b"00000000T000000.000Z")).then_some(cluster)
}

/// The names in a directory that are earlier backups of the cluster which has taken the backup `newest`, from the newest on. Nothing
/// else is ever deleted: not the backups of another cluster, nor one that began later and may still be written.
pub(crate) fn earlier(mut names: Vec<String>, newest: &str) -> Vec<String> {
    let Some(cluster) = cluster_of(newest) else { return Vec::new() };
    names.retain(|name| cluster_of(name) == Some(cluster) && name.as_str() < newest);
    names.sort_unstable_by(|a, b| b.cmp(a));
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_earlier_backups_of_the_same_cluster_may_be_deleted() {
        let [ours, theirs] = [0x1a2b_3c4d << 32, 7 << 32]
            .map(|cluster| move |ms: i64| name(Timestamp(1_740_796_200_000 + ms), cluster));
        assert_eq!(ours(5), "20250301T023000.005Z-1a2b3c4d");
        let names = vec![
            ours(0),
            ours(1_000),
            ours(2_000),
            ours(3_000),
            theirs(0),
            "1-1a2b3c4d".to_owned(),
            "notes".to_owned(),
        ];
        assert_eq!(earlier(names, &ours(2_000)), [ours(1_000), ours(0)]);
    }
}
