//! PURE: the names of scheduled backups, and the choice of those to delete (protocol rule 103).
//!
//! Several clusters and schedules may write their backups into one directory. A name therefore carries the
//! backup's time and a hash of its owner, so that each schedule can find its own old backups, and delete no
//! others.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_types::Timestamp;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The name of a backup's directory, such as `20250301T023000.000Z-1a2b3c4d`. Names sort by time. The suffix
/// is a hash of the owner: the cluster and the schedule.
pub(crate) fn name(time: Timestamp, cluster: u64, schedule: &str) -> String {
    // The name keeps 32 bits of the hash, as eight hexadecimal digits.
    let owner = xxh3_64_with_seed(schedule.as_bytes(), cluster) >> 32;
    let second = Timestamp(time.0 - time.0.rem_euclid(1_000)).to_string().replace(['-', ':', 'Z'], "");
    format!("{second}.{:03}Z-{owner:08x}", time.0.rem_euclid(1_000))
}

/// Whether a name has the form of a [`name`].
pub(crate) fn is_name(name: &str) -> bool {
    owner_of(name).is_some()
}

/// The owner's hash in a backup's name. `None` if the name has another form.
fn owner_of(name: &str) -> Option<&str> {
    let (time, owner) = name.split_once('-')?;
    let is_hash = owner.len() == 8 && owner.bytes().all(|byte| byte.is_ascii_hexdigit());

    // With every digit replaced by a zero, all valid times look the same.
    let form = time.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
    (is_hash && form.eq(*b"00000000T000000.000Z")).then_some(owner)
}

/// Selects from a directory's `names` the backups that have the same owner as `newest` and are older, sorted
/// newest first.
///
/// Nothing else is ever deleted: neither the backups of another owner, nor one that began later and may still
/// be being written.
pub(crate) fn earlier(mut names: Vec<String>, newest: &str) -> Vec<String> {
    let Some(owner) = owner_of(newest) else { return Vec::new() };
    names.retain(|name| owner_of(name) == Some(owner) && name.as_str() < newest);
    names.sort_unstable_by(|a, b| b.cmp(a));
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_earlier_backups_of_the_same_cluster_and_schedule_may_be_deleted() {
        let [ours, theirs, hourly] =
            [(1, "daily"), (2, "daily"), (1, "hourly")].map(|(cluster, schedule)| {
                move |ms: i64| name(Timestamp(1_740_796_200_000 + ms), cluster, schedule)
            });
        assert!(ours(5).starts_with("20250301T023000.005Z-"));
        let names = vec![
            ours(0),
            ours(1_000),
            ours(2_000),
            ours(3_000),
            theirs(0),
            hourly(0),
            ours(0).replace("20250301T023000.000Z", "1"),
            "notes".to_owned(),
        ];
        assert_eq!(earlier(names, &ours(2_000)), [ours(1_000), ours(0)]);
    }
}
