//! PURE: the names of scheduled backups, and the choice of those to delete (protocol rule 103).

use embergrid_base::types::Timestamp;

/// The name of a backup's directory, such as `20250301T023000.000Z-1a2b3c4d`. Names sort by time.
pub(super) fn name(at: Timestamp, cluster: u64) -> String {
    let second = Timestamp(at.0 - at.0.rem_euclid(1_000)).to_string().replace(['-', ':', 'Z'], "");
    format!("{second}.{:03}Z{}", at.0.rem_euclid(1_000), suffix(cluster))
}

fn suffix(cluster: u64) -> String {
    format!("-{:08x}", cluster >> 32)
}

/// Whether a name has the form of a [`name`].
pub(super) fn is_name(name: &str) -> bool {
    cluster_of(name).is_some()
}

fn cluster_of(text: &str) -> Option<&str> {
    let form = |time: &str| time.replace(|letter: char| letter.is_ascii_digit(), "0");
    let (time, cluster) = text.split_once('-')?;
    form(&name(Timestamp(0), 0)).starts_with(&format!("{}-", form(time))).then_some(cluster)
}

/// The names in a directory that are earlier backups of the cluster which has taken the backup `newest`, from the newest on. Nothing
/// else is ever deleted: not the backups of another cluster, nor one that began later and may still be written.
pub(super) fn earlier(mut names: Vec<String>, newest: &str) -> Vec<String> {
    names.retain(|name| {
        cluster_of(name).is_some_and(|cluster| Some(cluster) == cluster_of(newest)) && name.as_str() < newest
    });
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
